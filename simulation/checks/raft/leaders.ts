/** What must hold for a Raft leader at each of its ticks. */

import { Violation } from "../../engine/violation.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import type { World } from "../../world/machines/world.js";

/** A leader steps down when its disk has kept it from applying a committed entry for an election timeout (R28). */
export function checkStall(world: World, node: SimulatedNode): void {
  if (node.raft === null || node.job?.kind !== "ready") return;
  const { electionTimeoutMs } = world.knobs;
  const nowMs = node.now(world.nowMs);
  if (nowMs - node.jobSinceMs >= electionTimeoutMs) world.marks.diskStalled++;
  if (!node.leads || node.seen.applied === node.seen.commit || nowMs === node.jobSinceMs) return;
  node.applyBlockedSinceMs ??= nowMs;
  if (nowMs - node.applyBlockedSinceMs < electionTimeoutMs) return;
  throw new Violation("stalled-leader", `node ${node.id} leads, its disk is silent since ${node.jobSinceMs}`);
}

/** The lease relies on this: a new leader never overestimates the age of a round that an earlier leader confirmed (R57). */
export function checkLeaseHold(world: World, node: SimulatedNode): void {
  const status = node.leads ? node.status : null;
  if (status === null) return;
  const claimedMs = node.now(world.nowMs) - status.electedAtMs + status.electionElapsedMs;
  for (const [term, atMs] of world.confirmedReadMs) {
    // The voter's and the leader's clocks are each rounded to a millisecond.
    const ageMs = (world.nowMs - atMs) * (1 + world.knobs.clockRateBound) + 2;
    if (term >= status.term || claimedMs <= ageMs) continue;
    throw new Violation("short-hold", `node ${node.id} counts ${claimedMs} ms since a round that is ${ageMs} ms old`);
  }
}
