/** The last steps of an agent whose server has exited: keep running while needed, then transfer Raft leadership. */

import { successorOf } from "../../control/membership/members.js";
import type { NodeId } from "../../raft/types.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

const pollMs = 5;

/**
 * Resolves when `isDone` holds, when this node's next agent is waiting for the lock, or after `patienceMs`. The next
 * agent can do everything that this one can.
 */
export async function stayOn(
  clock: Clock,
  lock: { readonly wanted: boolean } | null,
  { isDone, patienceMs }: { isDone: () => boolean; patienceMs: number },
): Promise<void> {
  await waitUntil(clock, () => lock?.wanted !== false || isDone(), patienceMs);
}

/** Transfers Raft leadership if this node has it. Resolves when this node no longer leads, or after `patienceMs`. */
export async function passLeadership(
  clock: Clock,
  driver: Pick<RaftDriver, "status" | "transferLeadership">,
  { selfId, primary, patienceMs }: { selfId: NodeId; primary: NodeId | null; patienceMs: number },
): Promise<void> {
  const status = driver.status();
  if (status.role !== "leader") return;
  const others = status.config.voters.filter((id) => id !== selfId);
  const successor = successorOf(status.progress, others, primary);
  if (successor === null) return;
  driver.transferLeadership(successor);
  await waitUntil(clock, () => driver.status().role !== "leader", patienceMs, pollMs);
}
