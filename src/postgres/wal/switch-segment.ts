/**
 * Repairs the first WAL segment of a new timeline on a standby that is still receiving it.
 *
 * A WAL receiver starts a new timeline at the beginning of the segment, and writes a new file next to the parent
 * timeline's complete one. Recovery reads only the newest timeline's file. If the server stops before the receiver
 * reaches the switch point again, it has lost WAL that it confirmed, cannot resume streaming, and panics if promoted.
 * The missing WAL is still in the parent's file. Enforces invariant switch-segment-survives.
 */
import { closeSync, fsyncSync, openSync, readdirSync, readSync, writeSync } from "node:fs";
import { join } from "node:path";
import { readTextSync } from "../../storage/limited-read.js";
import { readControlFile } from "../formats/control-file.js";
import {
  type HistoryFork,
  historyForks,
  isSegmentName,
  newestTimeline,
  segmentName,
  timelineName,
  timelineOf,
} from "../formats/wal-chain.js";

/** XLOG_BLCKSZ. */
export const pageBytes = 8192;
/** The smallest unit that a disk writes or loses. */
const sectorBytes = 512;
const chunkBytes = 1 << 20;

/**
 * Fills gaps before the switch point from the parent timeline's file. Call this before the server starts or is
 * promoted.
 * @param isRunning true if the server is running, so that a file has no gaps before its last written page. After a
 * machine failure, any unsynced page can be missing.
 * @returns the names of the repaired files
 * @throws ControlFileError or an I/O error
 */
export function completeForkSegments(pgdata: string, isRunning: boolean): string[] {
  const walDirectory = join(pgdata, "pg_wal");
  const files = readdirSync(walDirectory);
  if (newestTimeline(files) === 1) return [];
  const size = BigInt(readControlFile(pgdata).walSegmentBytes);
  return forkSegments(files, size, (name) => readTextSync(join(walDirectory, name), "latin1"))
    .filter(({ source, target, length }) =>
      complete(join(walDirectory, source), join(walDirectory, target), length, isRunning),
    )
    .map(({ target }) => target);
}

/** `target` contains a switch point, and `source` has its first `length` bytes. */
interface ForkSegment {
  readonly target: string;
  readonly source: string;
  readonly length: number;
}

/**
 * Lists the segments among `files` that contain a switch point, parents first. The newest timeline's history is not
 * enough: a running server can still be on a sibling of it.
 */
export function forkSegments(
  files: readonly string[],
  size: bigint,
  readHistory: (name: string) => string,
): ForkSegment[] {
  const names = new Set(files);
  const begun = new Set(files.filter(isSegmentName).map(timelineOf));
  const timelines = [...new Set([...begun, newestTimeline(files)])].sort((a, b) => a - b);
  let previous: readonly HistoryFork[] = [];
  const segments = timelines.flatMap((timeline) => {
    const name = `${timelineName(timeline)}.history`;
    if (!names.has(name)) return [];
    const forks = historyForks(readHistory(name));
    const from = firstUnchecked(forks, previous);
    previous = forks;
    return forks.slice(from).flatMap((_, offset) => {
      const child = forks[from + offset + 1]?.timeline ?? timeline;
      return begun.has(child) ? forkSegment(forks.slice(0, from + offset + 1), child, size, names) : [];
    });
  });
  const distinct = new Map(segments.map((segment) => [`${segment.target} ${segment.source}`, segment]));
  return [...distinct.values()].sort((a, b) => Number(a.target > b.target) - Number(a.target < b.target));
}

/** A history mostly continues the previous one, whose switch points are done. Only its last can lead to another timeline here. */
function firstUnchecked(forks: readonly HistoryFork[], previous: readonly HistoryFork[]): number {
  const last = previous.length - 1;
  // `historyForks` shares the objects of a history with those that continue it.
  return last >= 0 && forks[last] === previous[last] ? last : 0;
}

/** @param forks the history of `timeline` */
function forkSegment(
  forks: readonly HistoryFork[],
  timeline: number,
  size: bigint,
  names: ReadonlySet<string>,
): ForkSegment[] {
  const lsn = forks.at(-1)?.lsn ?? 0n;
  const target = segmentName(timeline, lsn / size, size);
  if (!names.has(target)) return [];
  const fileOf = (parent: HistoryFork) => segmentName(parent.timeline, lsn / size, size);
  // An intermediate timeline on which nothing was written has no file.
  const parent = forks.findLast((fork) => fork.lsn === lsn && names.has(fileOf(fork)));
  return parent === undefined ? [] : [{ source: fileOf(parent), target, length: Number(lsn % size) }];
}

/** Copies whatever `target` lacks within its first `length` bytes. @returns true if anything was missing */
export function complete(source: string, target: string, length: number, isInOrder: boolean): boolean {
  const from = openSync(source, "r");
  const to = openSync(target, "r+");
  try {
    const last = Math.max(0, length - pageBytes);
    if (isInOrder && read(from, last, length).equals(read(to, last, length))) return false;
    let isChanged = false;
    for (let at = 0; at < length; at += chunkBytes) {
      const end = Math.min(at + chunkBytes, length);
      const ours = read(to, at, end);
      if (!fill(ours, read(from, at, end))) continue;
      write(to, ours, at);
      isChanged = true;
    }
    if (isChanged) fsyncSync(to);
    return isChanged;
  } finally {
    closeSync(from);
    closeSync(to);
  }
}

/**
 * Copies the pages of `theirs` that are wholly or partly zero in `ours`. Pages with any other difference are kept,
 * because the parent's file can end with stale content from before it was recycled.
 */
function fill(ours: Buffer, theirs: Buffer): boolean {
  if (ours.equals(theirs)) return false;
  let isChanged = false;
  for (let at = 0; at < ours.length; at += pageBytes) {
    const [page, whole] = [ours.subarray(at, at + pageBytes), theirs.subarray(at, at + pageBytes)];
    if (page.equals(whole) || !isPartOf(page, whole)) continue;
    whole.copy(page);
    isChanged = true;
  }
  return isChanged;
}

/**
 * True if each sector of `page` has the beginning of that sector of `whole`, and then only zeros. A zero in the midst of other
 * data is no gap. It was written, so it is the parent's file that is damaged.
 */
function isPartOf(page: Buffer, whole: Buffer): boolean {
  for (let at = 0; at < page.length; at += sectorBytes) {
    const sector = page.subarray(at, at + sectorBytes);
    const written = sector.subarray(0, sector.findLastIndex((byte) => byte !== 0) + 1);
    if (!written.equals(whole.subarray(at, at + written.length))) return false;
  }
  return true;
}

function write(to: number, bytes: Buffer, start: number): void {
  for (let done = 0; done < bytes.length;) done += writeSync(to, bytes, done, bytes.length - done, start + done);
}

/** A short file is treated as if it were padded with zeros. */
export function read(fd: number, start: number, end: number): Buffer {
  const bytes = Buffer.alloc(end - start);
  for (let done = 0; done < bytes.length;) {
    const got = readSync(fd, bytes, done, bytes.length - done, start + done);
    if (got === 0) break;
    done += got;
  }
  return bytes;
}
