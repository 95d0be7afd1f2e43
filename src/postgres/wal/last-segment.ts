/**
 * Keeps the last WAL segment of each ended timeline readable on a new primary.
 *
 * A WAL sender reads the end of a timeline from the next timeline's file. If that timeline also ended within the same segment,
 * its file can be missing, and a standby that was down for both promotions never catches up. There are two causes:
 *
 * - With archiving, a promotion renames the file to NAME.partial, after waiting for the WAL summarizer. It does neither if the
 *   file has an archive status (CleanupAfterArchiveRecovery). So we give it one, and archive a copy instead.
 * - A rewind fetches only the newest timeline's file of each segment.
 */
import { constants, existsSync, readdirSync, writeFileSync } from "node:fs";
import { copyFile, open, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { type Lsn, parseLsn } from "../../control/values/lsn.js";
import { markMeanwhile, removeFileSync } from "../../storage/durable-file.js";
import { readControlFile } from "../formats/control-file.js";
import { historyForks, isSegmentName, segmentName, segmentOf, timelineName, timelineOf } from "../formats/wal-chain.js";
import { readHistory } from "./timeline-history.js";

export class LastSegments {
  readonly #pgdata: string;
  /** The files that `keepName` has marked as archived. */
  readonly #marked: string[] = [];

  constructor(pgdata: string) {
    this.#pgdata = pgdata;
  }

  /** Call this before a promotion, with the position at which replay has ended. */
  keepName(timeline: number, replayLsn: Lsn): void {
    const size = this.#segmentBytes();
    const lsn = parseLsn(replayLsn);
    if (lsn % size === 0n) return;
    // Recovery may be reading this segment from the file of a later timeline, which it has not reached.
    const isLast = (name: string) => timelineOf(name) >= timeline && segmentOf(name, size) === lsn / size;
    for (const name of readdirSync(this.#path()).filter(isSegmentName).filter(isLast)) {
      if (this.#hasStatus(name)) continue;
      writeFileSync(this.#path("archive_status", `${name}.done`), "", { mode: 0o600 });
      this.#marked.push(name);
    }
  }

  /** Call this after the promotion to `timeline`. Clients need not wait for it. */
  async complete(timeline: number): Promise<void> {
    const size = this.#segmentBytes();
    const forks = historyForks(readHistory(this.#pgdata, timeline));
    const marked = this.#marked.splice(0);
    const last = forks.at(-1);
    if (last === undefined) return;
    // Replay has advanced after all, so these are complete segments. A checkpoint queues a file that has no status.
    for (const name of marked.filter((name) => segmentOf(name, size) < last.lsn / size))
      removeFileSync(this.#path("archive_status", `${name}.done`));

    // Newest first, because each file is made from its successor.
    for (const [index, { timeline: ended, lsn }] of [...forks.entries()].reverse()) {
      const began = forks[index - 1]?.lsn;
      if (began === undefined || began / size !== lsn / size) continue;
      const name = segmentName(ended, lsn / size, size);
      const successor = segmentName(forks[index + 1]?.timeline ?? timeline, lsn / size, size);
      if (existsSync(this.#path(name)) || !existsSync(this.#path(successor))) continue;
      await markMeanwhile(this.#path("archive_status", `${name}.done`));
      await this.#copy(successor, name, lsn % size);
    }

    const name = segmentName(last.timeline, last.lsn / size, size);
    const isArchiving = this.#hasStatus(`${timelineName(timeline)}.history`);
    if (!isArchiving || !marked.includes(name)) return;
    removeFileSync(this.#path("archive_status", `${name}.partial.done`));
    await this.#copy(name, `${name}.partial`, size);
    await markMeanwhile(this.#path("archive_status", `${name}.partial.ready`));
  }

  /** The copy has zeros after `length` bytes. A hard link would not do, because PostgreSQL could recycle both names. */
  async #copy(source: string, target: string, length: bigint): Promise<void> {
    // PostgreSQL removes files with this prefix after a crash.
    const temporary = this.#path(`xlogtemp.${target}`);
    try {
      await copyFile(this.#path(source), temporary, constants.COPYFILE_FICLONE);
      if (!existsSync(this.#path(source))) throw new Error(`WAL segment ${source} has been removed`);
      const file = await open(temporary, "r+");
      try {
        await file.truncate(Number(length));
        await file.truncate(Number(this.#segmentBytes()));
        await file.sync();
      } finally {
        await file.close();
      }
      await rename(temporary, this.#path(target));
    } finally {
      await rm(temporary, { force: true });
    }
  }

  /** In this order, the archiver's rename cannot hide the status. */
  #hasStatus(name: string): boolean {
    return ["ready", "done"].some((status) => existsSync(this.#path("archive_status", `${name}.${status}`)));
  }

  #segmentBytes(): bigint {
    return BigInt(readControlFile(this.#pgdata).walSegmentBytes);
  }

  #path(...names: string[]): string {
    return join(this.#pgdata, "pg_wal", ...names);
  }
}
