/** Chooses the nodes to restart and their order. */
import { leadingMember, whyNotPromoted } from "../../control/api/progress.js";
import type { MemberView, NodeView } from "../../control/types.js";
import type { PendingRestart } from "../../postgres/types.js";
import { CliError, exitCodes } from "../errors.js";
import type { ChangeOptions } from "../output/terminal.js";
import { memberNamed } from "./failover.js";

export interface RestartOptions extends ChangeOptions {
  /** Null for a rolling restart. */
  readonly node: string | null;
  readonly rolling: boolean;
  readonly pendingOnly: boolean;
  /** Keep the primary instead of switching over. */
  readonly inPlace?: boolean;
  readonly candidate: string | null;
  /** The time of a scheduled restart. */
  readonly at?: string | undefined;
  /** The time allowed for each server. */
  readonly deadlineMs: number;
}

export interface RestartPlan {
  /** In order. The primary, if listed, is restarted in place. A standby can be listed both before and after it. */
  readonly restarts: readonly string[];
  /** The last step, which also restarts the old primary. */
  readonly switchover: { readonly from: string; readonly to: string } | null;
}

/** Each node's own answer. A node that runs 0.1.0 is missing, and its gossip is used instead. */
export type PendingByNode = ReadonlyMap<string, PendingRestart>;

/** @throws CliError if the options conflict or the cluster is not ready */
export function planRestart(view: NodeView, options: RestartOptions, pending: PendingByNode = new Map()): RestartPlan {
  checkUsage(options);
  const isDue = ({ name, pendingRestart }: MemberView) =>
    !options.pendingOnly || (pending.has(name) ? pending.get(name)?.settings.length !== 0 : pendingRestart);
  if (options.node !== null) {
    const member = serverNamed(view, options.node);
    if (options.inPlace !== true) refuseFailover(view, member);
    return { restarts: isDue(member) ? [member.name] : [], switchover: null };
  }
  const { primary, standbys } = healthyServers(view);
  if (view.standbyCluster !== undefined) {
    if (options.candidate !== null)
      throw new CliError("bad-usage", "--candidate cannot be used in a standby cluster", "");
    return { restarts: [...namesOf(standbys.filter(isDue)), ...namesOf([primary].filter(isDue))], switchover: null };
  }
  const switchover = () => {
    const to = chooseSuccessor(view, standbys, options.candidate);
    return to === undefined ? null : { from: primary.name, to };
  };
  // Nodes that run 0.1.0 do not support a restart in place.
  if (loweredLimits(pending.get(primary.name)).length > 0 && standbys.every(({ name }) => pending.has(name))) {
    const restarts = orderForLowering(primary.name, namesOf(standbys), pending, options.pendingOnly);
    return { restarts, switchover: options.candidate === null ? null : switchover() };
  }
  const restarts = namesOf(standbys.filter(isDue));
  if (!isDue(primary)) return { restarts, switchover: null };
  const last = options.inPlace === true ? null : switchover();
  return { restarts: last === null ? [...restarts, primary.name] : restarts, switchover: last };
}

export function loweredLimits(pending: PendingRestart | undefined): string[] {
  return (pending?.limits ?? []).filter(({ configured, running }) => configured < running).map(({ name }) => name);
}

/**
 * A standby can lower a limit only after the primary. All other changes reach it first, because a raised limit requires
 * that, and because a setting that prevents a start should fail on a standby.
 */
function orderForLowering(
  primary: string,
  standbys: readonly string[],
  pending: PendingByNode,
  pendingOnly: boolean,
): string[] {
  const lowered = (name: string) => loweredLimits(pending.get(name));
  const before = standbys.filter((name) =>
    pending.get(name)?.settings.some((setting) => !lowered(name).includes(setting)),
  );
  const after = standbys.filter((name) => lowered(name).length > 0 || !(pendingOnly || before.includes(name)));
  return [...before, primary, ...after];
}

function checkUsage({ node, rolling, candidate, inPlace, at }: RestartOptions): void {
  if ((node === null) === !rolling) {
    throw new CliError("bad-usage", "specify a node, or --rolling for all nodes", "See pg_replica list.");
  }
  if (candidate !== null && !rolling) throw new CliError("bad-usage", "--candidate requires --rolling", "");
  if (candidate !== null && inPlace === true) {
    throw new CliError("bad-usage", "--candidate cannot be used with --in-place", "");
  }
  if (at !== undefined && rolling) {
    throw new CliError(
      "bad-usage",
      "--scheduled cannot be used with --rolling",
      "Schedule each node at a different time.",
    );
  }
}

function refuseFailover(view: NodeView, { name }: MemberView): void {
  if (name !== view.primary || view.paused) return;
  if (!view.members.some((other) => other.name !== name && whyNotPromoted(other) === null)) return;
  throw new CliError(
    "is-primary",
    `${name} is the primary, and restarting it would cause a failover`,
    "Use pg_replica restart --rolling, or add --in-place to keep it as the primary.",
  );
}

/** Returns the members that a rolling restart covers. */
export function serversInService(view: NodeView): MemberView[] {
  return view.members.filter(({ role, maintenance }) => role !== "witness" && maintenance === undefined);
}

function healthyServers(view: NodeView): { primary: MemberView; standbys: MemberView[] } {
  const servers = serversInService(view);
  const primary = servers.find((member) => member === leadingMember(view));
  if (primary === undefined || view.phase !== "steady") {
    throw new CliError("no-primary", "there is no healthy primary", "See pg_replica list.", exitCodes.failed);
  }
  const standbys = servers.filter((member) => member !== primary);
  const stalled = standbys.find((member) => !isFollowing(member));
  if (stalled === undefined) return { primary, standbys };
  throw new CliError(
    "not-streaming",
    `${stalled.name} is not streaming (${stalled.state}): restarting others now could leave no standby`,
    "Wait until it streams, or put it in maintenance, then run this again.",
    exitCodes.failed,
  );
}

function chooseSuccessor(
  view: NodeView,
  standbys: readonly MemberView[],
  candidate: string | null,
): string | undefined {
  const whyNot = (member: MemberView) =>
    whyNotPromoted(member) ??
    (view.synchronous === "quorum" && member.tags.nosync ? "it is never a synchronous standby" : null);
  const site = view.policies?.sites?.preferred ?? view.members.find(({ name }) => name === view.primary)?.tags.site;
  const inSite = ({ tags }: MemberView) => Number(tags.site === site);
  const sortsDifferently = ({ mismatches = [] }: MemberView) =>
    Number(mismatches.some(({ check }) => check === "collation"));
  const eligible = standbys
    .filter((member) => whyNot(member) === null)
    .sort(
      (a, b) =>
        sortsDifferently(a) - sortsDifferently(b) ||
        inSite(b) - inSite(a) ||
        b.tags.failoverPriority - a.tags.failoverPriority ||
        (a.name < b.name ? -1 : 1),
    )
    .map(({ name }) => name);
  if (candidate !== null && !eligible.includes(candidate)) {
    const why = candidate === view.primary ? "it is the primary" : whyNot(serverNamed(view, candidate));
    throw new CliError("not-electable", `cannot promote node "${candidate}": ${why}`, "Name another node.");
  }
  const away = view.members.find(({ maintenance }) => maintenance !== undefined);
  if (eligible.length > 0 || away === undefined) return candidate ?? eligible[0];
  throw new CliError(
    "no-candidate",
    `no node can take over from ${view.primary} while ${away.name} is in maintenance`,
    `Run "pg_replica maintenance off ${away.name}" first, or add --in-place.`,
  );
}

function namesOf(members: readonly MemberView[]): string[] {
  return members.map(({ name }) => name).sort();
}

/** A delayed standby, which is tagged nofailover, does not stream until it has replayed the WAL that it already has. */
export function isFollowing({ state, tags }: Pick<MemberView, "state" | "tags">): boolean {
  return state === "streaming" || (state === "in recovery" && tags.nofailover);
}

export function serverNamed(view: NodeView, node: string): MemberView {
  const member = memberNamed(view, node);
  if (member.role !== "witness") return member;
  throw new CliError("witness", `${node} is a witness: it has no server`, "Restart it as a service.");
}
