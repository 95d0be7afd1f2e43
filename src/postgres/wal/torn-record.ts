/**
 * A crashed primary's last record can be incomplete. If it runs into later segments, the server waits there for the
 * rest when it starts as a standby. It then requests the new timeline from the wrong segment, and panics when it needs
 * the ones in between. Clearing the record's length makes the WAL end where the new timeline begins.
 */
import { open, readdir } from "node:fs/promises";
import { join } from "node:path";
import type { Lsn } from "../../control/types.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { isSegmentName, segmentOf, timelineOf } from "../prepare/wal-chain.js";
import { readControlFile } from "../server/control-file.js";
import { Pages } from "./record-scan.js";
import { lastRecords, later } from "./wal-end.js";

/** Call this while no process of the server runs. Returns the position of the record, if there was one to cut off. */
export async function cutTornRecord(pgdata: string): Promise<Lsn | null> {
  const control = readControlFile(pgdata);
  // A standby can still receive the rest, and its upstream may no longer have the beginning.
  if (control.state !== "in production") return null;
  const segments = (await readdir(join(pgdata, "pg_wal"))).filter(isSegmentName).sort();
  const timeline = timelineOf(segments.at(-1) ?? "");
  const first = segments.find((name) => timelineOf(name) === timeline);
  if (first === undefined) return null;
  const pages = new Pages(pgdata, control, timeline);
  const { pageBytes, segmentBytes } = pages;
  // The first checkpoint after a promotion may not have completed.
  const begin = segmentOf(first, segmentBytes) * segmentBytes;
  const { end } = await lastRecords(pages, later(begin, parseLsn(control.redoLsn)));
  const position = end % pageBytes === 0n ? end + BigInt(pages.headerBytes(end)) : end;
  const next = position - (position % segmentBytes) + segmentBytes;
  if (end <= parseLsn(control.checkpointLsn) || (await pages.read(next)) === null) return null;
  const file = await open(pages.pathOf(position), "r+");
  try {
    const length = Buffer.alloc(4);
    const offset = Number(position % segmentBytes);
    await file.read(length, 0, length.length, offset);
    if (length.every((byte) => byte === 0)) return null;
    await file.write(length.fill(0), 0, length.length, offset);
    await file.datasync();
    return formatLsn(position);
  } finally {
    await file.close();
  }
}
