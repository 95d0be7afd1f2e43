/** Surrounds a read with the positions that order it among the reads of the other nodes. */

import type { FeatureMember } from "../../../agent/features.js";
import { waitUntil } from "../../../agent/runtime/clock.js";
import { describeError } from "../../../control/errors.js";
import { compareLsn, type Lsn } from "../../../control/values/lsn.js";
import { isUnable, type Unable } from "../../../control/values/unable.js";
import { method, type Order, type Position, type Reply, type Result } from "../state/reads.js";

type Member = Pick<FeatureMember, "clock" | "server" | "view">;

/** The refusal after this time tells the command that the standby lags, and that it should get on with other parts. */
const replayWaitMs = 200;
const replayPollMs = 20;

export async function readInOrder(member: Member, read: () => Promise<Result | Unable>, order?: Order): Promise<Reply> {
  const refusal = (why: string, isLasting = false): Reply => ({ kind: "unable", why, isLasting });
  const { epoch, role, timeline } = standingOf(member);
  const isPrimary = role === "primary";
  if (timeline === null || (!isPrimary && role !== "standby")) return refusal("its server is down or does not answer");
  try {
    const lag = isPrimary || order?.after === undefined ? null : await awaitReplay(member, order.after);
    if (lag !== null) return refusal(lag);
    const result = await read();
    if (isUnable(result)) return refusal(result.why, true);
    // The record flushes asynchronous commits. Only the holder of the lease can write it, so no successor exists yet.
    const lsn = order && (await (isPrimary ? member.server.writeRecord() : replayedBy(member)));
    if (standingOf(member).epoch !== epoch) return refusal("its role has changed");
    if (isPrimary && !member.view().self.writable) return refusal("it does not hold the lease");
    return { kind: "answer", method, ...result, isPrimary, epoch, position: lsn ? { timeline, lsn } : null };
  } catch (error) {
    return refusal(describeError(error));
  }
}

function standingOf(member: Member) {
  const { self, token } = member.view();
  const { role, timeline } = self;
  return { role, timeline, epoch: [token?.term, token?.index, role, timeline].join(" ") };
}

/** Returns null once the standby has replayed the position, and otherwise why it has not. */
async function awaitReplay(member: Member, { timeline, lsn }: Position): Promise<string | null> {
  const { self } = member.view();
  // A position on another timeline proves nothing.
  if (self.timeline !== timeline || self.diverged) return `it does not follow timeline ${timeline}`;
  const hasReached = (replayed: Lsn) => compareLsn(replayed, lsn) >= 0;
  const replayed = await waitUntil(member.clock, () => replayedBy(member), replayWaitMs, replayPollMs, hasReached);
  return hasReached(replayed) ? null : `it has replayed up to ${replayed}, but has not reached ${lsn}`;
}

async function replayedBy({ server }: Member): Promise<Lsn> {
  const sql = "SELECT pg_last_wal_replay_lsn()::text AS lsn WHERE pg_is_in_recovery()";
  const [row] = await server.inspect<{ lsn: Lsn }>(sql);
  if (row === undefined) throw new Error("it has been promoted");
  return row.lsn;
}
