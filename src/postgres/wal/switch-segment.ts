/**
 * The WAL segment in which a timeline begins, on a standby that is just receiving it.
 *
 * A receiver goes over to a new timeline at the beginning of the segment: it writes the file of the new one from its first
 * byte on, beside the parent's, which is complete. Recovery only reads the file of the newest timeline. So until the fork is
 * reached again, a server that ends has lost what it had acknowledged, can not go on streaming, and panics when it is promoted.
 * All of it is still in the parent's file.
 */
import { closeSync, existsSync, fsyncSync, openSync, readdirSync, readFileSync, readSync, writeSync } from "node:fs";
import { join } from "node:path";
import { historyForks, newestTimeline, segmentName, timelineName } from "../prepare/wal-chain.js";
import { readControlFile } from "../server/control-file.js";

/** XLOG_BLCKSZ. */
export const pageBytes = 8192;
const chunkBytes = 1 << 20;

/**
 * Completes the files that lack something before their fork with what their parents have. To be called before the server starts, or
 * is promoted. @returns their names
 * @param isRunning the server: nothing is missing then before what is there. After a failure of the machine any page may be that was
 * not synced yet, and none is before the receiver has come past what it had.
 * @throws ControlFileError or an I/O error
 */
export function completeForkSegments(pgdata: string, isRunning: boolean): string[] {
  const walDirectory = join(pgdata, "pg_wal");
  const newest = newestTimeline(readdirSync(walDirectory));
  if (newest === 1) return [];
  const history = readFileSync(join(walDirectory, `${timelineName(newest)}.history`), "latin1");
  const size = BigInt(readControlFile(pgdata).walSegmentBytes);
  return forkSegments(history, newest, size, (name) => existsSync(join(walDirectory, name)))
    .filter(({ source, target, length }) =>
      complete(join(walDirectory, source), join(walDirectory, target), length, isRunning),
    )
    .map(({ target }) => target);
}

/** The files with a fork in them, and which one has the first `length` bytes of each. */
export function forkSegments(
  history: string,
  timeline: number,
  size: bigint,
  isThere: (name: string) => boolean,
): Array<{ readonly target: string; readonly source: string; readonly length: number }> {
  const forks = historyForks(history);
  return forks.flatMap(({ lsn }, index) => {
    const target = segmentName(forks[index + 1]?.timeline ?? timeline, lsn / size, size);
    // A promotion that wrote nothing has left no file between the two.
    const parents = forks.slice(0, index + 1).filter((fork) => fork.lsn === lsn);
    const source = parents
      .reverse()
      .map((parent) => segmentName(parent.timeline, lsn / size, size))
      .find(isThere);
    return source === undefined || !isThere(target) ? [] : [{ source, target, length: Number(lsn % size) }];
  });
}

/** Up to `length`, with what `target` lacks. @returns whether anything was missing */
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
 * Takes the pages of `theirs` of which `ours` has a part or nothing: zeros are in their place. A page that has anything else stays, as
 * one that only the new timeline's file has, where the parent's may end with what it held before it was used again.
 */
function fill(ours: Buffer, theirs: Buffer): boolean {
  if (ours.equals(theirs)) return false;
  let isChanged = false;
  for (let at = 0; at < ours.length; at += pageBytes) {
    const [page, whole] = [ours.subarray(at, at + pageBytes), theirs.subarray(at, at + pageBytes)];
    if (page.equals(whole) || page.some((byte, index) => byte !== 0 && byte !== whole[index])) continue;
    whole.copy(page);
    isChanged = true;
  }
  return isChanged;
}

function write(to: number, bytes: Buffer, start: number): void {
  for (let done = 0; done < bytes.length; ) done += writeSync(to, bytes, done, bytes.length - done, start + done);
}

/** A file that ends early has nothing but zeros there. */
export function read(fd: number, start: number, end: number): Buffer {
  const bytes = Buffer.alloc(end - start);
  for (let done = 0; done < bytes.length; ) {
    const got = readSync(fd, bytes, done, bytes.length - done, start + done);
    if (got === 0) break;
    done += got;
  }
  return bytes;
}
