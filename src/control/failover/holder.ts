/**
 * The conditions of the leader's table (`leader.ts`): whether the holder's silence is explained, whether its promotion
 * has timed out, and whether another node could replace it.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet, neededPositions } from "../durability/rules.js";
import type { Heard } from "../peers/heard.js";
import type { Member } from "../state/member.js";
import {
  currentHolder,
  isElectable,
  isMarked,
  isReleased,
  memberById,
  nodeName,
  unopenedPromotions,
} from "../state/queries.js";
import { tokensEqual } from "../values/token.js";
import { mayTakeOver } from "./collations.js";
import type { LeaderInput } from "./decisions.js";
import { leaseTimings, longestLeaseMs } from "./lease.js";
import { electors, heardWithin, isActive, isRejoining, isStillReplaying, onlyVotes } from "./presence.js";
import { plannedLimitMs } from "./switchover.js";

/** True if another node can be promoted. A failover that cannot finish would only stop the old primary. */
export function hasAlternative(input: LeaderInput): boolean {
  const alive = aliveElectors(input);
  if (!alive.some((member) => mayTakeOver(input, member))) return false;
  const { durability } = input.state;
  return !hasSet(durability) || alive.length >= neededPositions(durability);
}

/** Returns the electors, other than the holder, that can report a position. */
export function aliveElectors(input: LeaderInput): readonly Member[] {
  const holder = currentHolder(input.state);
  return electors(input).filter(({ id }) => id !== holder && isActive(input, id) && !onlyVotes(input, id));
}

/** True while a live holder is within the time limit of a switchover, during which it is expected to stop renewing. */
export function isSwitchingOver(input: LeaderInput): boolean {
  if (input.state.handover === null || isSwitchoverLate(input)) return false;
  const holder = currentHolder(input.state);
  return holder === input.selfId || heardWithin(input, holder, input.state.leaseMs);
}

export function isSwitchoverLate(input: LeaderInput): boolean {
  if (input.switchoverSinceMs === null) return false;
  return input.now - input.switchoverSinceMs > plannedLimitMs(input.state.leaseMs);
}

export function isRestarting(input: LeaderInput): boolean {
  const heard = heardFromHolder(input);
  // After a stop of all nodes, nobody remembers the holder's own request.
  const someoneSays = (flag: "awaitsPrimary" | "primaryCannotResume") =>
    input.state.members.some(
      ({ id }) => input.gossip.get(id)?.gossip[flag] && heardWithin(input, id, input.state.leaseMs),
    );
  if (heard?.written === undefined && someoneSays("awaitsPrimary") && !someoneSays("primaryCannotResume")) return true;
  return heard?.gossip.restartWaitMs !== undefined && input.now - heard.receivedAtMs < heard.gossip.restartWaitMs;
}

/** True if the holder has restarted. Promoting the same node again is not a failover, so `pause` allows it. */
export function isHolderBack(input: LeaderInput): boolean {
  const holder = currentHolder(input.state);
  if (holder === null || !heardWithin(input, holder, input.state.leaseMs)) return false;
  const role = input.gossip.get(holder)?.gossip.role;
  // Accept "promoting" too, which a holder reports while its server is still in recovery.
  return role === "standby" || role === "promoting";
}

export function mayHolderResume(input: LeaderInput): boolean {
  return isHolderBack(input) && isElectable(memberById(input.state, currentHolder(input.state) ?? 0));
}

/**
 * True if the promoted node has sent no renewal, gossip or Raft reply for as long as a lease can last. The failover delay
 * does not apply, because the clients are already without a primary.
 */
export function isPromotedSilent(input: LeaderInput): boolean {
  const { state, phaseSinceMs, now } = input;
  const holder = currentHolder(state);
  if (holder === null || isActive(input, holder)) return false;
  const renewedMs = state.phase.kind === "granted" ? input.lastAcceptedMs : null;
  const heardMs = Math.max(phaseSinceMs, renewedMs ?? 0, input.gossip.get(holder)?.receivedAtMs ?? 0);
  return now - heardMs > leaseTimings(longestLeaseMs(state)).waitOutMs;
}

export function isJustGranted(input: LeaderInput): boolean {
  return input.state.phase.kind === "granted" && input.now - input.phaseSinceMs < retryDelayMs(input);
}

/** True if the holder released the current lease without opening. The retry delay then applies, not the open timeout. */
export function hasDeclined({ state }: LeaderInput): boolean {
  return state.phase.kind === "granted" && isReleased(state);
}

const longestRetryDelayMs = 30_000;

/**
 * Minimum time from a grant to the next election if the holder releases its lease without opening, as it does when
 * `pre_promote` fails. The delay is one lease until there has been one attempt per candidate, and then doubles.
 */
export function retryDelayMs({ state }: LeaderInput): Millis {
  const retries = unopenedPromotions(state).length - state.members.filter(isElectable).length;
  return Math.max(state.leaseMs, Math.min(state.leaseMs * 2 ** retries, longestRetryDelayMs));
}

export function openTimeoutMs({ state, openAttempts }: LeaderInput): Millis {
  return Math.max(4 * state.leaseMs, 10_000) * 2 ** Math.min(openAttempts, 10);
}

/**
 * When the open timeout began. It restarts whenever the holder reports a wait that a replacement would face too. A
 * holder that dies or fails in another way stops reporting the wait, and times out as usual.
 */
export function openTimeoutStartMs(input: LeaderInput): Millis {
  const last = heardFromHolder(input)?.lastPromotionWait;
  if (last === undefined || !tokensEqual(last.token, input.state.current)) return input.phaseSinceMs;
  return Math.max(input.phaseSinceMs, last.atMs);
}

/**
 * True if the only standbys are rejoining from the promoted node, or replaying the WAL before its promotion. Replacing it would
 * not help, and would make a rejoin start again.
 */
export function isAwaitingRejoins(input: LeaderInput): boolean {
  const holder = currentHolder(input.state);
  if (holder === null || !isActive(input, holder)) return false;
  // Do not wait for a holder that has not written its marker. That needs no standby, so a re-clone cannot explain the
  // delay. The holder's storage may hang, and the standbys would then wait for it as well.
  if (!isMarked(input.state)) return false;
  const isAwaited = ({ id }: Member) =>
    id !== holder &&
    ((isActive(input, id) && (isRejoining(input, id) || isStillReplaying(input, id))) || hasJustRejoined(input, id));
  return aliveElectors(input).filter(isElectable).every(isAwaited) && input.state.members.some(isAwaited);
}

/**
 * True if the node was rejoining within the last open timeout, and so still has time to start streaming. False if an
 * older marker shows that the rejoin failed.
 */
function hasJustRejoined(input: LeaderInput, id: NodeId): boolean {
  const heard = input.gossip.get(id);
  if (heard?.rejoiningAtMs === undefined || input.now - heard.rejoiningAtMs > openTimeoutMs(input)) return false;
  return heard.gossip.token === null || tokensEqual(heard.gossip.token, input.state.current);
}

export function heardFromHolder({ state, gossip }: LeaderInput): Heard | undefined {
  const holder = currentHolder(state);
  return holder === null ? undefined : gossip.get(holder);
}

export function holderName({ state }: LeaderInput): string {
  const holder = currentHolder(state);
  return holder === null ? "the primary" : nodeName(state, holder);
}
