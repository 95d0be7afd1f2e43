/** Surrounds a read with the positions that order it among the reads of the other nodes. */

import type { FeatureMember } from "../../../agent/features.js";
import { sleep } from "../../../agent/runtime/clock.js";
import { describeError } from "../../../control/errors.js";
import { compareLsn, type Lsn } from "../../../control/values/lsn.js";
import type { Order, Position, Reply, Result } from "../state/reads.js";

type Member = Pick<FeatureMember, "clock" | "server" | "view">;

const replayWaitMs = 1000;
const replayPollMs = 20;

/** A snapshot omits the newest transactions, so they are read from these views and given the snapshot's epoch. */
const runningSql = `
SELECT (next + ((xid::text::int8 - next + 2147483648) & 4294967295) - 2147483648)::text AS id
  FROM (SELECT backend_xid FROM pg_stat_activity UNION ALL SELECT transaction FROM pg_prepared_xacts) running (xid),
       (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8) snapshot (next)
 WHERE xid IS NOT NULL`;

/** pg_xact_status() rejects a transaction that the standby has not heard of. */
const committedSql = `
SELECT id::text FROM unnest($1::xid8[]) id
 WHERE CASE WHEN id < pg_snapshot_xmax(pg_current_snapshot()) THEN pg_xact_status(id) = 'committed' END`;

export async function readInOrder(member: Member, read: () => Promise<Result | string>, order?: Order): Promise<Reply> {
  const unable = (why: string, isLasting = false): Reply => ({ kind: "unable", why, isLasting });
  const { epoch, role, timeline } = standingOf(member);
  const isPrimary = role === "primary";
  if (timeline === null || (!isPrimary && role !== "standby")) return unable("its server is down or does not answer");
  try {
    const lag = isPrimary || order?.after === undefined ? null : await awaitReplay(member, order.after);
    if (lag !== null) return unable(lag);
    const transactions = order === undefined ? [] : await transactionsOf(member, isPrimary, order);
    const result = await read();
    if (typeof result === "string") return unable(result, true);
    // The record flushes asynchronous commits. Only the holder of the lease can write it, so no successor exists yet.
    const lsn = order && (await (isPrimary ? member.server.writeRecord() : replayedBy(member)));
    if (standingOf(member).epoch !== epoch) return unable("its role has changed");
    if (isPrimary && !member.view().self.writable) return unable("it does not hold the lease");
    return { kind: "answer", ...result, isPrimary, epoch, position: lsn ? { timeline, lsn } : null, transactions };
  } catch (error) {
    return unable(describeError(error));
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
  const deadlineMs = member.clock.now() + replayWaitMs;
  for (;;) {
    const replayed = await replayedBy(member);
    if (compareLsn(replayed, lsn) >= 0) return null;
    if (member.clock.now() >= deadlineMs) return `it has replayed up to ${replayed}, but has not reached ${lsn}`;
    await sleep(member.clock, replayPollMs);
  }
}

async function replayedBy({ server }: Member): Promise<Lsn> {
  const sql = "SELECT pg_last_wal_replay_lsn()::text AS lsn WHERE pg_is_in_recovery()";
  const [row] = await server.inspect<{ lsn: Lsn }>(sql);
  if (row === undefined) throw new Error("it has been promoted");
  return row.lsn;
}

async function transactionsOf({ server }: Member, isPrimary: boolean, { running = [] }: Order): Promise<string[]> {
  if (!isPrimary && running.length === 0) return [];
  const rows = await (isPrimary ? server.inspect(runningSql) : server.inspect(committedSql, [running]));
  return rows.map(({ id }) => String(id));
}
