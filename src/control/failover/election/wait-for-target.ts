/**
 * An election that has a target, such as the node in `failover --candidate`, waits for that node while it catches up. Otherwise
 * the target would lose to any standby that reports sooner or has received one more record.
 */

import type { Millis, NodeId } from "../../../raft/types.js";
import { hasSet } from "../../durability/rules.js";
import { replayStallMs } from "../../peers/advance.js";
import type { Recruit } from "../../state/promotion.js";
import { isElectable } from "../../state/queries.js";
import type { LeaderInput } from "../decisions.js";
import { holderWaitMs } from "../lease.js";
import { heardWithin } from "../presence.js";
import { lacks, offersTo } from "../wal-handover.js";
import type { Ballot } from "./ballot.js";
import { type Candidate, candidatesAmong, ceilingOf, hasShutdownCheckpoint } from "./evidence.js";

/** The time for the other nodes to learn of the target, and to offer it their WAL. */
const offerDelayMs: Millis = 500;
/** How long a fetch of offered WAL may make no progress. */
export const fetchStallMs: Millis = 3000;

/** Says why `chosen` is not promoted yet, or returns null if the target cannot be expected to catch up with it. */
export function whyTargetIsAwaited(
  input: LeaderInput,
  recruit: Recruit,
  { admitted, contenders }: Ballot,
  chosen: Candidate,
): string | null {
  const target = contenders.find(({ id }) => id === recruit.target);
  if (target === undefined || target.id === chosen.member.id || !isElectable(target)) return null;
  const heard = input.gossip.get(target.id);
  if (heard?.gossip.role !== "standby" || !heardWithin(input, target.id, input.state.leaseMs)) return null;
  const sinceMs = input.targetSinceMs ?? input.phaseSinceMs;
  // Restart the time limit whenever an operator's candidate advances. A target that the leader has picked is not worth
  // that wait.
  const idleMsOf = (id: NodeId) => {
    const advancedAtMs = recruit.reason === "not-renewed" ? null : input.gossip.get(id)?.advance?.atMs;
    return input.now - Math.max(sinceMs, advancedAtMs ?? sinceMs);
  };
  const idleMs = idleMsOf(target.id);
  const [position] = candidatesAmong(admitted, [target]);
  if (position === undefined) {
    // Wait only for a target that has not answered or has a bound. One that has declined to report is not merely slow.
    const isReplaying = !input.reports.has(target.id) || ceilingOf(admitted, target.id) !== undefined;
    return isReplaying && idleMs <= replayStallMs ? `waiting for ${target.name} to replay its WAL` : null;
  }
  const isOffered = offersTo(input, target.id).some(({ offer }) => lacks(position.report, offer));
  const limitMs = fetchLimitMs(input, chosen, isOffered);
  // A slow disk may deliver the offered WAL late, and then to the rival a moment before the target.
  const waitedMs = isOffered ? Math.min(idleMs, idleMsOf(chosen.member.id)) : idleMs;
  return waitedMs <= limitMs ? `waiting for ${target.name} to fetch the WAL that it lacks` : null;
}

function fetchLimitMs({ state, roundTripMs = 0 }: LeaderInput, chosen: Candidate, isOffered: boolean): Millis {
  // If the last primary would win, wait a lease longer. It offers its WAL only when its lease has ended, and choosing
  // it again would defeat the request.
  if (chosen.member.id === state.lastGranted?.holder) return state.leaseMs + fetchStallMs;
  return isOffered ? fetchStallMs : offerDelayMs + 2 * roundTripMs;
}

/** A switchover waits for a node that has replayed the old primary's shutdown checkpoint. */
export function whyShutdownIsAwaited(input: LeaderInput, recruit: Recruit, ballot: Ballot): string | null {
  const { durability, leaseMs } = input.state;
  const ranked = hasSet(durability) ? ballot.candidates : ballot.eligible;
  if (ballot.isWaived || ranked.some((candidate) => hasShutdownCheckpoint(recruit, candidate))) return null;
  if (input.now - input.phaseSinceMs > holderWaitMs(leaseMs)) return null;
  return `no node has replayed ${recruit.waitLsn}, where the old primary shut down`;
}
