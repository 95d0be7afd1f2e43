/**
 * Limits the switchover with which the `failover` command replaces a primary that seems healthy. A switchover is gentler, but
 * needs a checkpoint and a clean shutdown, which take minutes on a failing disk. If it is not over in time, a failover takes
 * its place. That loses no commit either: the primary is fenced, and then hands over its WAL.
 *
 * The agent that has received the command keeps the time. The other nodes see only ordinary entries, whatever their release.
 * Enforces invariant operator-gets-out.
 */

import { describeError } from "../../control/errors.js";
import { heardWithin } from "../../control/failover/presence.js";
import { whySuccessorWouldWait } from "../../control/failover/succession.js";
import { whyNoCandidate } from "../../control/failover/switchover.js";
import { isReleased } from "../../control/state/queries.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { LogIndex, Millis, NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import { waitUntil } from "../runtime/clock.js";

/**
 * Time allowed for the switchover, which is enough for the default drain of 5 s. The failover after it may have to wait
 * for the lease, and both must fit into 15 s.
 */
export const switchoverLimitMs: Millis = 6000;
const pollMs = 100;

type DeadlineContext = Pick<NodeContext, "clock" | "state" | "gossip" | "submit" | "log"> & {
  readonly voters: () => readonly NodeId[];
};

export interface LimitedSwitchover {
  readonly from: Token;
  readonly target: NodeId | null;
  /** When the command was received. */
  readonly sinceMs: Millis;
  /** The index of the last history entry at that time. */
  readonly sinceIndex: LogIndex;
}

/** Begins a failover if the primary cancels the switchover, falls silent, or has not shut down in time. Never rejects. */
export async function failOverIfSlow(context: DeadlineContext, switchover: LimitedSwitchover): Promise<void> {
  const { clock, state, gossip, submit, log } = context;
  const { from, target, sinceMs, sinceIndex } = switchover;
  const hasHandedOver = () => !tokensEqual(state().current, from) || isReleased(state());
  const cancellation = () => state().history.find(({ index, kind }) => index > sinceIndex && kind === "cancelHandover");
  const holder = state().lastGranted?.holder ?? null;
  const isSilent = () => !heardWithin({ gossip, now: clock.now() }, holder, state().leaseMs);
  const isOver = () => hasHandedOver() || cancellation() !== undefined || isSilent();
  const hasFailed = await waitUntil(clock, isOver, sinceMs + switchoverLimitMs - clock.now(), pollMs);
  if (hasHandedOver() || cancellation()?.fact?.kind === "canceledByOperator") return;
  // Do not stop the primary if no node could replace it. The primary then cancels the switchover itself, and says why.
  const input = { now: clock.now(), state: state(), gossip, lsn: "0/0" };
  if ((whyNoCandidate(input, target) ?? whySuccessorWouldWait(input, context.voters(), target)) !== null) return;
  const cause = hasFailed ? "has failed" : `has not finished within ${switchoverLimitMs / 1000} s`;
  const text = `An operator asked for a failover, and the switchover ${cause}. Replacing the primary without a clean shutdown.`;
  const begin = { type: "begin", from, reason: "operator", target, waitLsn: null, allowDataLoss: false, text } as const;
  try {
    const outcome = await submit(begin);
    if (!outcome.ok && !hasHandedOver()) log.warning(`could not begin the requested failover: ${outcome.message}`);
  } catch (error) {
    log.warning(`could not begin the requested failover: ${describeError(error)}`);
  }
}
