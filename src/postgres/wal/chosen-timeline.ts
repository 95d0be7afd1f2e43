/**
 * The highest timeline that this server may archive. extension/archive_guard.c creates the file if archiving is on, and holds
 * back the files of higher timelines. A promotion picks a number above all local history files, so it is never covered in advance.
 */
import { closeSync, existsSync, fsync, openSync, readdirSync, writeSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { readFileIfThere, removeFileDurably } from "../../storage/durable-file.js";
import { newestTimeline, timelineName } from "../prepare/wal-chain.js";

const pathIn = (pgdata: string) => join(pgdata, "pg_wal", "archive_status", "chosen_timeline");

/** Infinite if the server is not guarded. */
export function chosenTimeline(pgdata: string): number {
  return Number.parseInt(readFileIfThere(pathIn(pgdata)) ?? "", 16) || Number.POSITIVE_INFINITY;
}

/** Takes effect at once, and is durable when it resolves. Writes in place, because archiving may be what frees a full disk. */
export async function chooseTimeline(pgdata: string, timeline: number): Promise<void> {
  if (timeline <= chosenTimeline(pgdata)) return;
  const file = openSync(pathIn(pgdata), "r+");
  try {
    writeSync(file, `${timelineName(timeline)}\n`);
    await promisify(fsync)(file);
  } finally {
    closeSync(file);
  }
}

/** Call this on a standby that follows its upstream. With archive_mode = always, it archives the timelines that it receives. */
export async function chooseReceivedTimelines(pgdata: string): Promise<void> {
  if (chosenTimeline(pgdata) === Number.POSITIVE_INFINITY) return;
  const newest = newestTimeline(readdirSync(join(pgdata, "pg_wal")));
  // A promotion removes this file before it writes its history file.
  if (existsSync(join(pgdata, "standby.signal"))) await chooseTimeline(pgdata, newest);
}

/** Call this before removing history files, whose numbers a promotion could use again. The next start reads pg_control. */
export function forgetChosenTimeline(pgdata: string): void {
  if (existsSync(pathIn(pgdata))) removeFileDurably(pathIn(pgdata));
}
