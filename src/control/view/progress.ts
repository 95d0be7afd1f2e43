/** Determines the progress of a requested failover or switchover by comparing views. */

import type { Millis } from "../../raft/types.js";
import type { HistoryEntry } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { whyNotElectable } from "../state/queries.js";
import { tokensEqual } from "../values/token.js";
import type { MemberView, NodeView } from "./node-view.js";

export function lastIndex(view: NodeView): number {
  return view.history.reduce((newest, entry) => Math.max(newest, entry.index), 0);
}

export function hasVote({ raftRole }: MemberView): boolean {
  return raftRole === "voter" || raftRole === "leader";
}

/** The voters that have not answered for a third of a lease. That is several rounds of gossip, but less than an election timeout. */
function silentVoters({ members, leaseMs }: NodeView): MemberView[] {
  return members.filter((member) => hasVote(member) && (member.lastSeenMs ?? Infinity) > leaseMs / 3);
}

/** Says why a view has no `quorum`, to follow the node's name. Members that reach each other can still lack a leader. */
export function whyNoQuorum(view: NodeView): string {
  const voters = view.members.filter(hasVote).length;
  return voters - silentVoters(view).length > voters / 2
    ? "knows no Raft leader, although a majority of the members answers"
    : "cannot reach a majority of the members";
}

/** The advice for a view without `quorum` in which no voter is missing, or else null. */
export function electionHint(view: NodeView): string | null {
  if (!view.members.some(hasVote) || silentVoters(view).length > 0) return null;
  return "Wait for the election, or ask another node. If no leader is elected, look in each node's log for slow storage or failed connections.";
}

export function healthyPrimary(view: NodeView): MemberView | undefined {
  return view.members.find((member) => member.role === "primary" && member.name === view.primary);
}

/** True for a sound standby that PostgreSQL keeps closed. It needs no repair, and can be promoted in a failover. */
export function streamsWithoutConnections({ role, upstream }: Pick<MemberView, "role" | "upstream">): boolean {
  return role === "stopped" && upstream !== null;
}

export const withoutConnectionsText =
  "streams, but accepts no connections until a transaction with more than 64 subtransactions has ended on the primary";

/** Returns the leader of a standby cluster if its server is running. */
export function standbyLeaderOf(view: NodeView): MemberView | undefined {
  return view.members.findLast((member) => member.role === "standby" && member.name === view.standbyCluster?.leader);
}

/** Names what a standby cluster follows. */
export function describeUpstream({ standbyCluster }: NodeView): string {
  const { hosts = [], readsArchive = false } = standbyCluster ?? {};
  return [hosts.join(", "), readsArchive ? "a WAL archive" : ""].filter((text) => text !== "").join(" and ");
}

/** The node that the others follow: the primary, or the leader of a standby cluster. */
export function leadingMember(view: NodeView): MemberView | undefined {
  return healthyPrimary(view) ?? standbyLeaderOf(view);
}

/** Whether a different promotion has become writable since `before`. */
export function hasNewPrimary(before: NodeView, view: NodeView, candidate: string | null = null): boolean {
  // A failover keeps its token if it had yet to choose a node, or had already chosen the candidate.
  const keepsToken = before.phase === "recruit" || (candidate !== null && before.primary === candidate);
  const changed = view.token !== null && (keepsToken || !tokensEqual(view.token, before.token));
  return changed && view.phase === "steady" && healthyPrimary(view) !== undefined;
}

/** True while a primary prepares to hand over or a promotion advances. That time counts against no limit. */
export function isRoleChangeAdvancing({ switchover, promotionAdvances }: NodeView): boolean {
  return switchover !== undefined || promotionAdvances === true;
}

/** Returns the history entry of a switchover canceled since `before`. */
export function cancellation(before: NodeView, view: NodeView): HistoryEntry | undefined {
  return cancellationAfter(view, lastIndex(before));
}

/** The time for a failover to take the place of a switchover that its primary has canceled. */
const replacementMs: Millis = 3000;

/**
 * Returns a function that is given each new view, and finds the cancellation that has ended a requested change of the primary.
 * A failover begins as a switchover, but continues without it.
 */
export function watchForCancellation(
  kind: "switchover" | "failover",
  before: NodeView,
): (view: NodeView, nowMs: Millis) => HistoryEntry | undefined {
  let seenAtMs: Millis | null = null;
  return (view, nowMs) => {
    const canceled = cancellation(before, view);
    if (canceled === undefined || kind === "switchover") return canceled;
    if (view.history.some((entry) => entry.index > canceled.index && entry.kind === "begin")) return undefined;
    seenAtMs ??= nowMs;
    return canceled.fact?.kind === "canceledByOperator" || nowMs - seenAtMs >= replacementMs ? canceled : undefined;
  };
}

export function cancellationAfter(view: NodeView, index: number): HistoryEntry | undefined {
  return view.history.find((entry) => entry.index > index && /cancel/i.test(entry.kind));
}

export function cancellationHint(entry: HistoryEntry): string {
  return entry.fact?.kind === "drainTimeout"
    ? "End those sessions, or run pg_replica switchover with a longer --drain-timeout or with --force."
    : "";
}

/** Formats the history entries after `index`, timed from the first. */
export function timelineAfter(view: NodeView, index: number): string[] {
  const entries = view.history.filter((entry) => entry.index > index);
  const [first] = entries;
  return entries.map((entry) => `${String(entry.atMs - (first?.atMs ?? 0)).padStart(7)} ms  ${entry.text}`);
}

/** Returns why this member is never promoted regardless of its position, or null if it is eligible. */
export function whyNotPromoted(member: MemberView | Member): string | null {
  const isWitness = ("kind" in member ? member.kind : member.role) === "witness";
  const why = whyNotElectable({ ...member, kind: isWitness ? "witness" : "data" });
  return why === null ? null : `it ${why}`;
}

export function candidateHint({ name, tags, maintenance }: MemberView | Member): string {
  if (tags.delayed) return `Name another node, or first set recovery_min_apply_delay to 0 on ${name} and reload.`;
  return maintenance === undefined
    ? "Name another node."
    : `Name another node, or end that first: pg_replica maintenance off ${name}.`;
}
