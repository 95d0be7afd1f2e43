/** What a standby lacks of the WAL segment in which its new primary's timeline begins, when PostgreSQL would not ask for it. */

import { closeSync, existsSync, openSync } from "node:fs";
import { basename, join } from "node:path";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import type { Fork } from "../../control/lineage.js";
import { formatLsn, parseLsn } from "../../control/lsn.js";
import type { Lsn } from "../../control/types.js";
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
 * Before a standby turns to a new timeline. Where the old primary has ended inside a record that goes on in the next segment, PostgreSQL
 * asks for that one only: it confirms what comes from there on, without the end of the segment before, and panics when it looks for that.
 * So the fork's segment is taken from the primary here, all of it: what the standby has may have left the primary's history earlier.
 * PostgreSQL 13 then replays nothing until a whole page of the next segment has come, and confirms what it has meanwhile.
 */
export async function bringForkSegment(server: Configured, forks: readonly Fork[], dsn: string): Promise<void> {
  const [first] = forks;
  if (first === undefined) return;
  const { pgdata } = server;
  const size = readControlFile(pgdata).walSegmentBytes;
  const fork = parseLsn(first.lsn);
  const segment = fork / BigInt(size);
  // Of several forks in it: recovery reads the file of the newest timeline, which has what came between them, too.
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

/** With the note that PostgreSQL makes of what it streams: with archive_mode = always it makes one itself, for this node's archive. */
export async function place({ pgdata, bindir }: Configured, name: string, whole: Buffer): Promise<void> {
  const mode = await readSetting({ pgdata, bindir, configFile: lastConfigFile(pgdata), name: "archive_mode" });
  if (mode !== "always") leaveToItsSource(pgdata, name);
  replaceFileDurably(join(pgdata, "pg_wal", name), whole);
}

/** Its last page is of this place, and not what the file held before it was used again. */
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
  /** Name of the one after it. */
  readonly next: string;
  readonly size: number;
  readonly end: Lsn;
}

/**
 * All of it: with a part PostgreSQL would wait for ever, and confirm what comes in the next one. Null: the primary has neither any more,
 * so nothing comes, and this standby is copied again, as any that was away for too long. The role that asks may only replicate
 * (`replicationRoleSql`).
 */
export async function readWritten(client: pg.Client, { name, next, size, end }: Segment): Promise<Buffer | null> {
  const isWritten = async () =>
    (await oneRow<{ written: boolean }>(client, "SELECT pg_current_wal_flush_lsn() >= $1 AS written", [end])).written;
  if (!(await isWritten())) {
    // One that is not open yet refuses, and does so by itself (`SyncStandbys`).
    const refusal = await client.query("SELECT pg_switch_wal()").then(() => "", describeError);
    if (!(await isWritten())) throw new Error(`the primary has not finished writing it. ${refusal}`.trim());
  }
  const pieces: Buffer[] = [];
  const bytes = await readSegmentOf(client, name, size, (piece) => pieces.push(piece));
  if (bytes === 0 && (await readSegmentOf(client, next, 1, () => undefined)) === 0) return null;
  if (bytes < size) throw new Error(`the primary has only ${bytes} bytes of it`);
  return Buffer.concat(pieces);
}
