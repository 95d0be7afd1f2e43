/** How an agent ends whose server is gone: it stays while it is of use, and names the next Raft leader if it leads. */

import { successorOf } from "../../control/index.js";
import type { NodeId } from "../../raft/types.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import { type Clock, waitUntil } from "../runtime/clock.js";

const pollMs = 5;

/**
 * Resolves when its work is done, when the next agent of this node waits for its place, which does all that this one could do and
 * more, or when `patienceMs` are over.
 */
export async function stayOn(
  clock: Clock,
  lock: { readonly wanted: boolean } | null,
  { isDone, patienceMs }: { isDone: () => boolean; patienceMs: number },
): Promise<void> {
  await waitUntil(clock, () => lock?.wanted !== false || isDone(), patienceMs);
}

/** Resolves when another node leads, this one did not, or `patienceMs` are over. */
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
