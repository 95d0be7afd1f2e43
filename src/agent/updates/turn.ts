/** Decides when a node may restart after an update, and which standbys may take over from a primary that does. */
import { activeOperation, operationName } from "../../control/operations/progress.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { leadingMember } from "../../control/view/progress.js";
import type { NodeId } from "../../raft/types.js";
import { rankSuccessors } from "../operations/rolling-restart/plan.js";
import { isFollowing, serversInService } from "../operations/rolling-restart/servers.js";

/**
 * Returns why this server should not be stopped now, or null. The primary does not wait for a member that is down, because
 * its clients may be failing and the member may be away for days.
 */
export function whyWait(view: NodeView, down: readonly MemberView[]): string | null {
  if (view.paused) return "the cluster is paused";
  const active = activeOperation(view);
  if (active !== undefined) return `${operationName(active)} is running`;
  const leader = leadingMember(view);
  if (!view.quorum || view.phase !== "steady" || view.switchover !== undefined || leader === undefined)
    return "the cluster has no stable primary";
  const inService = view.members.filter(({ maintenance }) => maintenance === undefined);
  if (!inService.some(({ id }) => id === view.self.id)) return "it is in maintenance";
  const [absent] = down;
  return absent === undefined || isOwnPrimary(view) ? null : `node "${absent.name}" is ${absent.state}`;
}

/** Witnesses count, because the majority may need their votes. So do members in maintenance, which may be rebooting. */
export function membersDown(view: NodeView): MemberView[] {
  const leader = leadingMember(view);
  const isUp = (member: MemberView) => (member.role === "witness" ? member.state === "running" : isFollowing(member));
  return view.members.filter((member) => member !== leader && !isUp(member));
}

export function isOwnPrimary({ standbyCluster, primary, self }: NodeView): boolean {
  return standbyCluster === undefined && primary === self.name;
}

/** The standbys go first, so that programs that do not start cost no writes. */
export function yieldsToStandbys(view: NodeView): boolean {
  return leadingMember(view)?.id === view.self.id && otherServers(view).some(runsReplacedServer);
}

/**
 * The best comes first. Nobody has agreed to this switchover, so it must not leave the site, or lose a slot or
 * unarchived WAL. A standby that already runs a newer release is preferred, because it will not need another switchover.
 */
export function successorsAfterUpdate(view: NodeView, lacksRetained: (id: NodeId) => boolean): string[] {
  const self = view.members.find(({ id }) => id === view.self.id);
  const minor = ({ serverVersion }: MemberView) => Number(serverVersion?.split(".")[1] ?? 0);
  return rankSuccessors(view, otherServers(view))
    .filter(
      (member) => member.tags.site === self?.tags.site && !runsReplacedServer(member) && !lacksRetained(member.id),
    )
    .sort((a, b) => b.tags.failoverPriority - a.tags.failoverPriority || minor(b) - minor(a))
    .map(({ name }) => name);
}

function otherServers(view: NodeView): MemberView[] {
  return serversInService(view).filter(({ id }) => id !== view.self.id);
}

function runsReplacedServer({ replacedPrograms = [] }: MemberView): boolean {
  return replacedPrograms.includes("PostgreSQL");
}
