/** Reads the end of a server's WAL from its files, whether or not its server is running. */
import { open, readdir } from "node:fs/promises";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, formatLsn, parseLsn } from "../../control/values/lsn.js";
import { ServerError } from "../errors.js";
import { type ControlFileDetails, pollControlFile, replayedPast } from "../formats/control-file.js";
import { Pages, scanRecords } from "../formats/record-scan.js";
import { isSegmentName, timelineOf } from "../formats/wal-chain.js";
import { endsInsideRecord } from "./damaged-wal.js";

/** The most WAL to scan for commits. A standby that lacks more than this almost certainly lacks a commit. */
const longestScanBytes = 256n * 1024n * 1024n;
/** The size of a piece of WAL. It is small because Raft's heartbeats share the connection and must not wait long. */
const pieceBytes = 256 * 1024;
const streamedPieceBytes = 512 * 1024;

export interface WalEnd {
  /** The end of the last complete record. */
  readonly endLsn: Lsn;
  /** No commit or prepared transaction ends after this position, which replay reaches. */
  readonly commitLsn: Lsn;
}

/**
 * @param from a standby's replay position on `timeline`. Commits up to there are not looked for.
 * @throws ServerError if the WAL since the last checkpoint cannot be read
 */
export async function findWalEnd(pgdata: string, timeline: number, from: Lsn): Promise<WalEnd> {
  const known = parseLsn(from);
  const { pages, start, end, commitEnd } = await scanEnd(pgdata, timeline, known);
  const commit = commitEnd ?? (await lastCommitBetween(pages, known, start));
  return { endLsn: formatLsn(end), commitLsn: formatLsn(later(known, commit)) };
}

export interface ReceivedWal {
  /** The end of the last complete record. */
  readonly endLsn: Lsn;
  /** The position that the standby has confirmed, if complete records up to there are unreadable; otherwise null. */
  readonly damagedUpTo: Lsn | null;
}

/**
 * Finds where a standby's replay will end, without waiting for it.
 * @param from a position on `timeline` that the standby has
 * @param receivedLsn how far the server has received WAL since its start, if that is known
 * @returns null if the standby has no segment of `timeline` yet
 * @throws ServerError if the WAL cannot be read, or continues on a later timeline
 */
export async function findReceivedWal(
  pgdata: string,
  timeline: number,
  from: Lsn,
  receivedLsn: Lsn | null,
): Promise<ReceivedWal | null> {
  const directory = join(pgdata, "pg_wal");
  const newest = (await readdir(directory)).filter(isSegmentName).reduce((a, name) => Math.max(a, timelineOf(name)), 0);
  if (newest > timeline) throw new ServerError("SERVER_STATE", `this server has WAL of a timeline after ${timeline}`);
  if (newest < timeline) return null;
  const { control, end } = await scanEnd(pgdata, timeline, parseLsn(from));
  const endLsn = formatLsn(later(end, parseLsn(from)));
  const isSound =
    receivedLsn === null ||
    compareLsn(receivedLsn, endLsn) <= 0 ||
    (await endsInsideRecord({ ...control, directory, timeline }, endLsn, receivedLsn));
  // After a restart, only the minimum recovery point shows that there was more.
  return { endLsn, damagedUpTo: isSound ? replayedPast(control, endLsn) : receivedLsn };
}

async function scanEnd(pgdata: string, timeline: number, known: bigint) {
  const control = await controlFile(pgdata);
  const pages = new Pages(pgdata, control, timeline);
  const { start, end, commitEnd } = await lastRecords(pages, later(known, parseLsn(control.redoLsn)));
  // Check that the scan reached the latest checkpoint. A checkpoint during the scan can remove or recycle a segment,
  // which then looks like the end of the WAL.
  const { checkpointLsn, redoLsn } = await controlFile(pgdata);
  if (end / pages.segmentBytes < parseLsn(redoLsn) / pages.segmentBytes || end <= parseLsn(control.checkpointLsn)) {
    const where = `${formatLsn(end)}, which precedes the checkpoint at ${checkpointLsn}`;
    throw new ServerError("SERVER_STATE", `could not read the WAL at ${where}`);
  }
  return { control, pages, start, end, commitEnd };
}

/** Scans some of the last complete records. @param position in a written segment, from which the others follow */
async function lastRecords(
  pages: Pages,
  position: bigint,
): Promise<{ readonly start: bigint; readonly end: bigint; readonly commitEnd: bigint | null }> {
  const { pageBytes, segmentBytes } = pages;
  const top = await pages.lastPage(position);
  const segmentAt = (address: bigint) => address - (address % segmentBytes);
  for (let back = pageBytes, isOldest = false; !isOldest; back *= 2n) {
    let address = later(0n, top + pageBytes - back);
    // Skip segments that no longer exist. The search for the start of a long record can go back to the oldest one.
    while (address < segmentAt(top) && (await pages.read(segmentAt(address), Number(pageBytes))) === null) {
      address = segmentAt(address) + segmentBytes;
      isOldest = true;
    }
    const { start, end, commitEnd } = await scanRecords(pages, address);
    if (start !== null && end !== null) return { start, end, commitEnd };
    isOldest ||= address === 0n;
  }
  throw new ServerError("SERVER_STATE", `could not read the WAL at ${formatLsn(top)}`);
}

/** Returns the end of the last commit in the range. Assumes `to` if the WAL is gone or would take too long to read. */
async function lastCommitBetween(pages: Pages, from: bigint, to: bigint): Promise<bigint> {
  if (to <= from) return from;
  if (to - from > longestScanBytes) return to;
  const { end, commitEnd } = await scanRecords(pages, from - (from % pages.pageBytes), to);
  return end === null || end < to || (commitEnd ?? from) > to ? to : (commitEnd ?? from);
}

/** Returns a piece of WAL that begins at `from`, and ends at `to` or earlier. */
export async function readWal(pgdata: string, timeline: number, from: Lsn, to: Lsn): Promise<Uint8Array> {
  for await (const piece of streamWal(pgdata, timeline, from, to, pieceBytes)) return piece;
  return new Uint8Array();
}

/**
 * Yields WAL after flushing it, so that no standby gets ahead of this node's disk. The pieces share one buffer. All but
 * the last end on a page boundary, because replay would mistake part of a page for a damaged record.
 */
export async function* streamWal(
  pgdata: string,
  timeline: number,
  from: Lsn,
  to: Lsn,
  mostBytes = streamedPieceBytes,
): AsyncGenerator<Uint8Array> {
  const control = await controlFile(pgdata);
  const pages = new Pages(pgdata, control, timeline);
  const [start, end] = [parseLsn(from), parseLsn(to)];
  const buffer = Buffer.alloc(Math.min(mostBytes, Number(end - start)));
  for (let segment = start - (start % pages.segmentBytes); segment < end; segment += pages.segmentBytes) {
    const endOffset = Math.min(control.walSegmentBytes, Number(end - segment));
    const file = await open(pages.pathOf(segment), "r");
    try {
      let flushed: Promise<void> | undefined;
      for (let offset = Math.max(0, Number(start - segment)); offset < endOffset;) {
        const length = Math.min(endOffset - offset, mostBytes - (offset % control.walPageBytes));
        flushed ??= file.datasync();
        const [{ bytesRead }] = await Promise.all([file.read(buffer, 0, length, offset), flushed]);
        if (bytesRead < length) throw new ServerError("SERVER_STATE", `"${pages.pathOf(segment)}" is too short`);
        yield buffer.subarray(0, length);
        offset += length;
      }
    } finally {
      await file.close();
    }
  }
}

export function later(a: bigint, b: bigint): bigint {
  return a > b ? a : b;
}

export async function controlFile(pgdata: string): Promise<ControlFileDetails> {
  const control = await pollControlFile(pgdata);
  if (control === null) throw new ServerError("SERVER_STATE", "pg_control is being written");
  return control;
}
