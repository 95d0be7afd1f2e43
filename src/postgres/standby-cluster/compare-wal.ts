/** Tells apart two timelines that have the same number and switch point, by comparing their WAL. */
import { open } from "node:fs/promises";
import { join } from "node:path";
import type { TimelineHistory, WalHistory, WalPoint } from "../../control/standby-cluster/history.js";
import type { RemoteServer } from "../../control/standby-cluster/upstream.js";
import { parseLsn } from "../../control/values/lsn.js";
import { errorCode } from "../../storage/errors.js";
import { oneRow, withConnection } from "../client/connection.js";
import { readControlFile } from "../formats/control-file.js";
import { chainSegments } from "../formats/wal-chain.js";
import { pageBytes } from "../wal/switch-segment.js";
import { remoteOptions } from "./remote.js";

/** Enough to include timestamps. A timeline's first record has one, as does every commit and checkpoint. */
const sampleBytes = 4 * pageBytes;

/**
 * The part of a segment to compare for WAL that ends at `lsn`. After a segment switch, replay reports the start of the next
 * segment before the padding has arrived, so only the first page is certain.
 */
export function sampleBefore(lsn: bigint, segmentBytes: number): { offset: number; length: number } {
  const end = Number(lsn % BigInt(segmentBytes));
  if (end === 0) return { offset: 0, length: pageBytes };
  const length = Math.min(end, sampleBytes);
  return { offset: end - length, length };
}

export async function hasSameWal(
  pgdata: string,
  own: WalHistory,
  source: RemoteServer,
  point: WalPoint,
): Promise<boolean | null> {
  const segmentBytes = readControlFile(pgdata).walSegmentBytes;
  const end = parseLsn(point.lsn);
  const { offset, length } = sampleBefore(end, segmentBytes);
  const namesIn = ({ timeline, ancestors }: TimelineHistory) => {
    const history = ancestors.map((ancestor) => `${ancestor.timeline}\t${ancestor.lsn}`).join("\n");
    const [found] = chainSegments({ startLsn: end - 1n, endLsn: end - 1n, timeline, history, segmentBytes });
    // An ancestor's file can go on past the switch point with other WAL, but `point` is not past it.
    return (found?.names ?? []).filter((name) => Number.parseInt(name.slice(0, 8), 16) >= point.timeline);
  };
  const ours = await firstOf(namesIn(own), (name) => readLocal(join(pgdata, "pg_wal", name), offset, length));
  if (ours === null) return null;
  const theirs = await withConnection(source.dsn, remoteOptions, (client) =>
    firstOf(namesIn(source.history), async (name) => {
      const sql = "SELECT pg_read_binary_file($1, $2, $3, true) AS bytes";
      return (await oneRow<{ bytes: Buffer | null }>(client, sql, [`pg_wal/${name}`, offset, length])).bytes;
    }),
  );
  return theirs === null ? null : ours.equals(theirs);
}

async function firstOf(
  names: readonly string[],
  read: (name: string) => Promise<Buffer | null>,
): Promise<Buffer | null> {
  for (const name of names) {
    const bytes = await read(name);
    if (bytes !== null) return bytes;
  }
  return null;
}

async function readLocal(path: string, offset: number, length: number): Promise<Buffer | null> {
  const file = await open(path).catch((error: unknown) =>
    errorCode(error) === "ENOENT" ? null : Promise.reject(error),
  );
  try {
    return file && (await file.read(Buffer.alloc(length), 0, length, offset)).buffer;
  } finally {
    await file?.close();
  }
}
