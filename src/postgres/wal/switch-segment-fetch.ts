/** Fetches the WAL segment in which the new primary's timeline begins, when PostgreSQL would not request it. */

import { closeSync, existsSync, openSync } from "node:fs";
import { basename, join } from "node:path";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import type { Fork } from "../../control/failover/lineage/lineage.js";
import type { Lsn } from "../../control/types.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { oneRow, withConnection } from "../client/connection.js";
import { expandHosts } from "../client/conninfo.js";
import { type Configured, lastConfigFile, readSetting } from "../config/settings.js";
import { ServerError } from "../errors.js";
import { readSegmentOf } from "../prepare/source.js";
import { segmentName } from "../prepare/wal-chain.js";
import { readControlFile } from "../server/control-file.js";
import { leaveToItsSource } from "./archive-status.js";
import { pageBytes, read } from "./switch-segment.js";

/**
 * Runs before a standby follows a new timeline. If the old primary stopped inside a record that continues in the next
 * segment, PostgreSQL requests only that next segment. It confirms WAL from there on without the end of the previous
 * segment, and panics when it needs it. The switch segment is therefore fetched from the primary in full, since the
 * standby's copy may have diverged earlier. PostgreSQL 13 then replays nothing until a whole page of the next segment
 * arrives, but still confirms what it has.
 */
export async function bringForkSegment(server: Configured, forks: readonly Fork[], dsn: string): Promise<void> {
  const [first] = forks;
  if (first === undefined) return;
  const { pgdata } = server;
  const size = readControlFile(pgdata).walSegmentBytes;
  const fork = parseLsn(first.lsn);
  const segment = fork / BigInt(size);
  // If the segment has several switch points, recovery reads the newest timeline's file, which includes the WAL between
  // them.
  const { from } = first;
  const { to } = forks.findLast(({ lsn }) => parseLsn(lsn) / BigInt(size) === segment) ?? first;
  const path = (timeline: number, at = segment) => join(pgdata, "pg_wal", segmentName(timeline, at, BigInt(size)));
  const [source, target] = [path(from), path(to)];
  if (fork % BigInt(size) === 0n || existsSync(target)) return;
  if (!isWrittenToItsEnd(source, segment * BigInt(size), size)) return;
  const end = formatLsn((segment + 1n) * BigInt(size));
  const options = { application_name: "pg_replica agent", query_timeout: 2000, connectionTimeoutMillis: 5000 };
  const wanted = { name: basename(target), next: basename(path(to, segment + 1n)), size, end };
  let why = "";
  for (const host of expandHosts(dsn)) {
    try {
      const whole = await withConnection(host, options, (client) => readWritten(client, wanted));
      if (whole !== null) await place(server, wanted.name, whole);
      return;
    } catch (error) {
      why = describeError(error);
    }
  }
  throw new ServerError("NOT_POINTED", `WAL segment ${wanted.name} is not available yet: ${why}`);
}

/**
 * Gives the segment the archive status of a streamed one. With archive_mode = always, PostgreSQL queues it for this
 * node's archive itself.
 */
export async function place({ pgdata, bindir }: Configured, name: string, whole: Buffer): Promise<void> {
  const mode = await readSetting({ pgdata, bindir, configFile: lastConfigFile(pgdata), name: "archive_mode" });
  if (mode !== "always") leaveToItsSource(pgdata, name);
  replaceFileDurably(join(pgdata, "pg_wal", name), whole);
}

/** True if the last page belongs to this segment and is not left over from before the file was recycled. */
function isWrittenToItsEnd(path: string, begin: bigint, size: number): boolean {
  if (!existsSync(path)) return false;
  const file = openSync(path, "r");
  try {
    const last = size - pageBytes;
    // XLogPageHeaderData.xlp_pageaddr
    return read(file, last + 8, last + 16).readBigUInt64LE() === begin + BigInt(last);
  } finally {
    closeSync(file);
  }
}

interface Segment {
  readonly name: string;
  /** The name of the next segment. */
  readonly next: string;
  readonly size: number;
  readonly end: Lsn;
}

/**
 * Reads the whole segment. Given only part, PostgreSQL would wait forever while confirming WAL of the next one. Returns
 * null if the primary has removed both segments; the standby then receives nothing and is re-cloned. The role has only
 * replication privileges (`replicationRoleSql`).
 */
export async function readWritten(client: pg.Client, { name, next, size, end }: Segment): Promise<Buffer | null> {
  const sql = `SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END >= $1 AS written`;
  const isWritten = async () => (await oneRow<{ written: boolean }>(client, sql, [end])).written;
  if (!(await isWritten())) {
    // A primary that is not yet writable refuses this, but switches segments itself (`SyncStandbys`).
    const refusal = await client.query("SELECT pg_switch_wal()").then(() => "", describeError);
    if (!(await isWritten())) throw new Error(`the primary has not finished writing it. ${refusal}`.trim());
  }
  const pieces: Buffer[] = [];
  const bytes = await readSegmentOf(client, name, size, (piece) => pieces.push(piece));
  if (bytes === 0 && (await readSegmentOf(client, next, 1, () => undefined)) === 0) return null;
  if (bytes < size) throw new Error(`the primary has only ${bytes} bytes of it`);
  return Buffer.concat(pieces);
}
