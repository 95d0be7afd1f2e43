/** Detects a data directory whose WAL lacks the records with which recovery has to begin. Its server can never start. */

import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { type Lsn, parseLsn } from "../../control/values/lsn.js";
import { viewOf } from "../formats/bytes.js";
import { type ControlFileDetails, pollControlFile } from "../formats/control-file.js";
import { Pages } from "../formats/record-scan.js";
import { isSegmentName, timelineOf } from "../formats/wal-chain.js";
import { recordPieces } from "../formats/wal-page.js";
import { hasValidChecksum, lengthBytes, recordHeaderBytes, recordLength } from "../formats/wal-record.js";

/**
 * Returns the position of the last checkpoint's record or redo point if no valid record begins there, and otherwise null.
 * @throws if the files cannot be read, as when the WAL volume is missing
 */
export async function findLostCheckpoint(pgdata: string): Promise<Lsn | null> {
  const control = await pollControlFile(pgdata);
  // A base backup begins at the checkpoint of its label, and may get that WAL from the archive.
  if (control === null || control.isUnfinishedBackup || existsSync(join(pgdata, "backup_label"))) return null;
  const segments = (await readdir(join(pgdata, "pg_wal"))).filter(isSegmentName);
  // The first segment of a later timeline begins with a copy of its parent's WAL.
  const timelines = [...new Set(segments.map(timelineOf))].filter((timeline) => timeline >= control.timeline);
  for (const lsn of [control.checkpointLsn, control.redoLsn]) {
    if (await hasRecord(pgdata, control, timelines, lsn)) continue;
    // A running server may have completed another restartpoint meanwhile, and removed this one's WAL.
    return (await pollControlFile(pgdata))?.checkpointLsn === control.checkpointLsn ? lsn : null;
  }
  return null;
}

/** Tries each timeline first in turn, because a file of one can end before the same segment of another. */
async function hasRecord(pgdata: string, control: ControlFileDetails, timelines: number[], lsn: Lsn): Promise<boolean> {
  const all = timelines.map((timeline) => new Pages(pgdata, control, timeline));
  for (const first of all) {
    const read = (bytes: number) => readBytes([first, ...all], control, parseLsn(lsn), bytes);
    const field = await read(lengthBytes);
    const length = field === null ? 0 : recordLength(viewOf(field));
    const record = length < recordHeaderBytes ? null : await read(length);
    if (record !== null && hasValidChecksum(record)) return true;
  }
  return false;
}

/** Takes each page from the first source that has it. Returns null if none does. */
async function readBytes(
  sources: readonly Pages[],
  control: ControlFileDetails,
  start: bigint,
  bytes: number,
): Promise<Buffer | null> {
  const parts: Uint8Array[] = [];
  for (const piece of recordPieces(start, bytes, control)) {
    let page: DataView | null = null;
    for (const source of sources) page ??= await readPage(source, piece.page);
    if (page === null) return null;
    const offset = page.byteOffset + Number(piece.start - piece.page);
    parts.push(new Uint8Array(page.buffer, offset, Number(piece.end - piece.start)));
  }
  return Buffer.concat(parts);
}

/** PostgreSQL reads no page of a segment whose first page is invalid. */
async function readPage(pages: Pages, address: bigint): Promise<DataView | null> {
  const first = await pages.read(address - (address % pages.segmentBytes));
  return first && pages.read(address);
}
