/** Chooses the nodes of a rolling restart, their order and the steps. */

import type { RestartPlan, RestartStep } from "../../../control/state/operations/rolling-restart.js";
import { factsOf } from "../../../control/values/findings.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import {
  leadingMember,
  streamsWithoutConnections,
  whyNotPromoted,
  withoutConnectionsText,
} from "../../../control/view/progress.js";
import type { PendingRestart } from "../../../postgres/observation.js";
import { OperationError } from "../../steps/step.js";
import { isFollowing, serversInService } from "./servers.js";

export interface OrderOptions {
  readonly pendingOnly: boolean;
  /** Keep the primary instead of switching over. */
  readonly inPlace?: boolean;
  readonly candidate: string | null;
}

export interface RestartOrder {
  /** In order. The primary, if listed, is restarted in place. A standby can be listed both before and after it. */
  readonly restarts: readonly string[];
  /** The last step, which also restarts the old primary. */
  readonly switchover: { readonly from: string; readonly to: string } | null;
}

/** Each node's own answer. For a node that was not asked, its gossip is used. */
export type PendingByNode = ReadonlyMap<string, PendingRestart>;

/** @throws OperationError if the cluster is not ready */
export function chooseOrder(view: NodeView, options: OrderOptions, pending: PendingByNode): RestartOrder {
  const isDue = (member: MemberView) => !options.pendingOnly || isPending(member, pending);
  const { primary, standbys } = findServers(view);
  if (![primary, ...standbys].some(isDue)) return { restarts: [], switchover: null };
  requireFollowing(standbys);
  if (view.standbyCluster !== undefined) {
    return { restarts: [...namesOf(standbys.filter(isDue)), ...namesOf([primary].filter(isDue))], switchover: null };
  }
  const switchover = () => {
    const to = chooseSuccessor(view, standbys, options.candidate);
    return to === undefined ? null : { from: primary.name, to };
  };
  if (loweredLimits(pending.get(primary.name)).length > 0) {
    const restarts = orderForLowering(primary.name, namesOf(standbys), pending, options.pendingOnly);
    return { restarts, switchover: options.candidate === null ? null : switchover() };
  }
  const restarts = namesOf(standbys.filter(isDue));
  if (!isDue(primary)) return { restarts, switchover: null };
  const last = options.inPlace === true ? null : switchover();
  return { restarts: last === null ? [...restarts, primary.name] : restarts, switchover: last };
}

export function planFor(
  view: NodeView,
  { restarts, switchover }: RestartOrder,
  pending: PendingByNode,
  { keepsUnloggedRows, ...limits }: Pick<RestartPlan, "timeoutMs" | "drain" | "keepsUnloggedRows">,
): RestartPlan {
  const primary = view.standbyCluster === undefined ? view.primary : null;
  const steps: RestartStep[] = [];
  for (const [index, node] of restarts.entries()) {
    if (primary !== null && restarts.slice(0, index).includes(primary))
      steps.push({ action: "awaitReplay", node, text: `wait for ${node} to replay the restart of ${primary}` });
    steps.push({
      action: "restart",
      node,
      text: node === primary ? describeInPlace(node, pending) : `restart ${node}`,
    });
  }
  if (switchover !== null) {
    const { from, to } = switchover;
    const text = `switch over from ${from} to ${to}, which restarts ${from}`;
    steps.push({ action: "switchover", node: from, to, text });
  }
  for (const node of pending.keys()) {
    if (steps.length > 0 && loweredLimits(pending.get(node)).length > 0)
      steps.push({ action: "checkLimits", node, text: `check the limits of ${node}` });
  }
  const checksAgain = keepsUnloggedRows === true && switchover !== null;
  return { kind: "rollingRestart", steps, primary, ...limits, ...(checksAgain && { keepsUnloggedRows }) };
}

export function isPending({ name, pendingRestart }: MemberView, pending: PendingByNode): boolean {
  const answer = pending.get(name);
  return answer === undefined ? pendingRestart : needsRestart(answer);
}

export function needsRestart({ settings, programs = [] }: PendingRestart): boolean {
  return settings.length > 0 || programs.length > 0;
}

function describeInPlace(node: string, pending: PendingByNode): string {
  const lowered = loweredLimits(pending.get(node));
  return `restart ${node} in place${lowered.length === 0 ? "" : ` to lower ${lowered.join(", ")}`}, which interrupts writes`;
}

function loweredLimits(pending: PendingRestart | undefined): string[] {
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
  const before = standbys.filter(
    (name) =>
      pending.get(name)?.programs !== undefined ||
      pending.get(name)?.settings.some((setting) => !lowered(name).includes(setting)),
  );
  const after = standbys.filter((name) => lowered(name).length > 0 || !(pendingOnly || before.includes(name)));
  return [...before, primary, ...after];
}

function findServers(view: NodeView): { primary: MemberView; standbys: MemberView[] } {
  const servers = serversInService(view);
  const primary = servers.find((member) => member === leadingMember(view));
  if (primary === undefined || view.phase !== "steady") {
    throw new OperationError("no-primary", "there is no healthy primary", "See pg_replica list.");
  }
  return { primary, standbys: servers.filter((member) => member !== primary) };
}

function requireFollowing(standbys: readonly MemberView[]): void {
  const stalled = standbys.find((member) => !isFollowing(member));
  if (stalled === undefined) return;
  const problem = streamsWithoutConnections(stalled) ? withoutConnectionsText : `is not streaming (${stalled.state})`;
  throw new OperationError(
    "not-streaming",
    `${stalled.name} ${problem}: restarting others now could leave no standby`,
    "Wait for it, or put it in maintenance, then run this again.",
  );
}

function whyNotSuccessor(view: NodeView, member: MemberView): string | null {
  return (
    whyNotPromoted(member) ??
    (view.synchronous === "quorum" && member.tags.nosync ? "it is never a synchronous standby" : null)
  );
}

/** What commands/preflight.ts holds against the candidate of a switchover. */
function wouldBeRefused({ facts = {}, mismatches = [] }: MemberView): boolean {
  return facts.cannotBePromoted || facts.refusesSwitchover || factsOf(mismatches).sortsDifferently === true;
}

/** Returns the standbys that can take over, the best first. */
export function rankSuccessors(view: NodeView, standbys: readonly MemberView[]): MemberView[] {
  const site = view.policies?.sites?.preferred ?? view.members.find(({ name }) => name === view.primary)?.tags.site;
  const inSite = ({ tags }: MemberView) => Number(tags.site === site);
  return standbys
    .filter((member) => whyNotSuccessor(view, member) === null)
    .sort(
      (a, b) =>
        Number(wouldBeRefused(a)) - Number(wouldBeRefused(b)) ||
        inSite(b) - inSite(a) ||
        b.tags.failoverPriority - a.tags.failoverPriority ||
        (a.name < b.name ? -1 : 1),
    );
}

function chooseSuccessor(
  view: NodeView,
  standbys: readonly MemberView[],
  candidate: string | null,
): string | undefined {
  const eligible = rankSuccessors(view, standbys).map(({ name }) => name);
  if (candidate !== null && !eligible.includes(candidate)) {
    const named = view.members.findLast(({ name }) => name === candidate);
    const why =
      candidate === view.primary ? "it is the primary" : named ? whyNotSuccessor(view, named) : "it is not a member";
    throw new OperationError("not-electable", `cannot promote node "${candidate}": ${why}`, "Name another node.", true);
  }
  const away = view.members.find(({ maintenance }) => maintenance !== undefined);
  if (eligible.length > 0 || away === undefined) return candidate ?? eligible[0];
  throw new OperationError(
    "no-candidate",
    `no node can take over from ${view.primary} while ${away.name} is in maintenance`,
    `Run "pg_replica maintenance off ${away.name}" first, or add --in-place.`,
    true,
  );
}

function namesOf(members: readonly MemberView[]): string[] {
  return members.map(({ name }) => name).sort();
}
