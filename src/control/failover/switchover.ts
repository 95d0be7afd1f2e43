/** The rules for preparing a switchover: which candidates are ready, and how long each step may take. */
import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet } from "../durability/rules.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import type { DrainOptions } from "../state/planned.js";
import { byPreference, currentHolder, isElectable, memberById, nodeName } from "../state/queries.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";
import { streamsWithoutConnections, withoutConnectionsText } from "../view/progress.js";
import type { LeaderInput } from "./decisions.js";
import { isReserve } from "./quorum/sync-set.js";

export interface SwitchoverInput {
  readonly now: Millis;
  readonly state: ControlState;
  readonly gossip: LeaderInput["gossip"];
  /** A position after the checkpoint that the primary has just written. */
  readonly lsn: Lsn;
}

const pooledDrainTimeoutMs = 5000;
const maxCheckpoints = 5;
/**
 * Stop repeating checkpoints once one takes no longer than this. It leaves too few dirty buffers to justify another.
 */
const shortRoundMs = 150;

/**
 * How long a switchover waits for open transactions. Without a pooler the default is 0, because scripts rely on a
 * switchover ending long transactions.
 */
export function drainTimeoutMs(request: DrainOptions | undefined, settingMs: Millis, hasPoolers: boolean): Millis {
  const timeoutMs = request?.timeoutMs ?? settingMs;
  if (timeoutMs >= 0) return timeoutMs;
  return hasPoolers ? pooledDrainTimeoutMs : 0;
}

/** Given how long each checkpoint so far took, returns true while they are slow but still getting faster. */
export function isCheckpointWorthwhile(roundsMs: readonly Millis[]): boolean {
  const [last = 0, previous = Number.POSITIVE_INFINITY] = [...roundsMs].reverse();
  return roundsMs.length < maxCheckpoints && last > shortRoundMs && last < 0.8 * previous;
}

/** The step at which the primary is preparing a switchover, provided that it is reachable and holds its lease. */
export function reportedProgress(input: Omit<SwitchoverInput, "lsn">): string | null {
  const reported = input.state.handover === null ? undefined : holderGossip(input);
  return reported?.lease ? (reported.switchover?.text ?? null) : null;
}

/** True while the chosen node reports that its promotion is slow, but advances. */
export function isPromotionAdvancing(input: Omit<SwitchoverInput, "lsn">): boolean {
  const wait = input.state.phase.kind === "granted" ? holderGossip(input)?.promotionWait : undefined;
  return wait?.isAdvancing === true && tokensEqual(wait.token, input.state.current);
}

function holderGossip({ state, gossip, now }: Omit<SwitchoverInput, "lsn">) {
  const heard = gossip.get(currentHolder(state) ?? 0);
  return heard !== undefined && now - heard.receivedAtMs <= state.leaseMs ? heard.gossip : undefined;
}

/** How long a switchover waits for a step, such as the primary's preparation or the target's report. */
export function plannedLimitMs(leaseMs: Millis): Millis {
  return Math.max(2 * leaseMs, 10_000);
}

/** How long the primary waits for a candidate that is missing or behind. */
export function candidateLimitMs(leaseMs: Millis): Millis {
  return Math.max(leaseMs, 5000);
}

/** Returns null if a candidate has replayed `lsn`, and otherwise why none has. */
export function notReadyFor(input: SwitchoverInput): string | null {
  // A demotion needs no candidate here. Its successor is in another cluster, which is promoted only after it has
  // replayed the shutdown checkpoint.
  if (input.state.handover?.demotion !== undefined) return null;
  return whyNoCandidate(input, input.state.handover?.target ?? null);
}

/** Like `notReadyFor`, but needs no switchover in progress. A null `target` stands for any eligible standby. */
export function whyNoCandidate(input: SwitchoverInput, target: NodeId | null): string | null {
  const holder = currentHolder(input.state);
  const candidates =
    target === null
      ? input.state.members.filter((member) => member.id !== holder && isElectable(member))
      : [memberById(input.state, target)];
  const missing = candidates.map((member) => missingOf(input, member, target));
  if (missing.includes(null)) return null;
  return missing.length === 0 ? "no other node can be promoted" : missing.join("; ");
}

/**
 * The node that will probably succeed the stopping primary, or null. Use it only for work that can be undone, because the
 * leader makes the actual choice (`elect`).
 */
export function expectedSuccessor(input: Omit<SwitchoverInput, "lsn">): NodeId | null {
  const { members, handover, paused } = input.state;
  if ((paused && handover === null) || handover?.demotion !== undefined) return null;
  const able = members.filter((member) => missingOf({ ...input, lsn: "0/0" }, member, null) === null);
  return (
    (able.find(({ id }) => id === handover?.target) ?? able.sort((a, b) => byPreference(input.state, a, b))[0])?.id ??
    null
  );
}

/**
 * Returns why the member cannot take over yet, or null. It compares the replayed position, which shows that the
 * receiver, replay and the agent all work.
 */
function missingOf(input: SwitchoverInput, member: Member | undefined, target: NodeId | null): string | null {
  const { state, lsn } = input;
  if (!isElectable(member)) return `${nodeName(state, target ?? 0)} can no longer be promoted`;
  const { id, name } = member;
  if (hasSet(state.durability) && !state.durability.members.includes(id) && !isReserve(state, member)) {
    return `${name} is not in the synchronous set, so it may lack acknowledged commits`;
  }
  const heard = input.gossip.get(id);
  if (heard === undefined || input.now - heard.receivedAtMs > state.leaseMs) return `${name} is unreachable`;
  const { role, token, replayLsn } = heard.gossip;
  if (streamsWithoutConnections(heard.gossip)) return `${name} ${withoutConnectionsText}`;
  if (role !== "standby" || !tokensEqual(token, state.current)) return `${name} does not follow this primary`;
  if (replayLsn !== null && compareLsn(replayLsn, lsn) >= 0) return null;
  return `${name} has replayed up to ${replayLsn ?? "an unknown position"} but has not reached ${lsn}: replication is lagging or stalled`;
}
