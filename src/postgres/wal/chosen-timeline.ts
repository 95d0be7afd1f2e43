/**
 * The highest timeline that this server may archive. extension/wal/archive_guard.c creates the file if archiving is on, and holds
 * back the files of higher timelines. A promotion picks a number above all local history files, so it is never covered in advance.
 */
import { closeSync, existsSync, fsync, openSync, readdirSync, writeSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Lsn } from "../../control/values/lsn.js";
import { readFileIfThere, removeFileDurably } from "../../storage/durable-file.js";
import { newestTimeline, timelineName, timelineOf } from "../formats/wal-chain.js";
import type { ServerObservation } from "../observation.js";
import { discardQueued } from "./archive-status.js";

const pathIn = (pgdata: string) => join(pgdata, "pg_wal", "archive_status", "chosen_timeline");

/** Infinite if the server is not guarded. */
export function chosenTimeline(pgdata: string): number {
  return Number.parseInt(readFileIfThere(pathIn(pgdata)) ?? "", 16) || Number.POSITIVE_INFINITY;
}

/** What the archive had when this server last asked as a new primary. */
export interface TimelinesInArchive {
  /** The timelines whose history files it has. */
  readonly found: readonly number[];
  /** Those among them that this server's history has too, but with other WAL. */
  readonly foreign: readonly number[];
}

const answerPathIn = (pgdata: string) => join(pgdata, "pg_wal", "archive_status", "archived_timelines");

export function timelinesInArchive(pgdata: string): TimelinesInArchive {
  const [found = [], foreign = []] = (readFileIfThere(answerPathIn(pgdata)) ?? "")
    .split("\n")
    .map((line) => line.split(" ").filter(Boolean).map(Number));
  return { found, foreign };
}

/** Ignores a failure, because archiving may be what frees a full disk. */
export async function noteTimelinesInArchive(pgdata: string, { found, foreign }: TimelinesInArchive): Promise<void> {
  await writeFile(answerPathIn(pgdata), `${found.join(" ")}\n${foreign.join(" ")}\n`, { mode: 0o600 }).catch(
    () => undefined,
  );
}

/** Exists once the archive has answered a question of this node. It is a file because a rollback restarts the agent. */
const answeredPathIn = (pgdata: string) => join(pgdata, "pg_wal", "archive_status", "archive_answered");

export const hasArchiveAnswered = (pgdata: string) => existsSync(answeredPathIn(pgdata));

/** Ignores a failure, because the next answer repeats the attempt. */
export async function noteArchiveAnswered(pgdata: string): Promise<void> {
  await writeFile(answeredPathIn(pgdata), "", { mode: 0o600, flag: "wx" }).catch(() => undefined);
}

/** Takes effect at once, and is durable when it resolves. Writes in place, because archiving may be what frees a full disk. */
export async function chooseTimeline(pgdata: string, timeline: number): Promise<void> {
  if (timeline <= chosenTimeline(pgdata)) return;
  // The higher limit would also release the files of a lower timeline that was held back.
  const foreign = timelinesInArchive(pgdata).foreign.filter((other) => other < timeline);
  if (foreign.length > 0) discardQueued(pgdata, (name) => foreign.includes(timelineOf(name)));
  const file = openSync(pathIn(pgdata), "r+");
  try {
    writeSync(file, `${timelineName(timeline)}\n`);
    await promisify(fsync)(file);
  } finally {
    closeSync(file);
  }
}

type Seen = Pick<
  ServerObservation,
  "inRecovery" | "receiver" | "readsArchive" | "replayLsn" | "primarySlotName" | "timeline"
>;

/** With archive_mode = always, a standby archives the timelines that it receives. */
export class ReceivedTimelines {
  readonly #pgdata: string;
  /** The upstream and the replayed timeline for which the received timelines were last chosen. */
  #chosenFor = "";
  /** The last replay position, if the server was reading an archive then. */
  #archiveLsn: Lsn | null = null;

  constructor(pgdata: string) {
    this.#pgdata = pgdata;
  }

  /** Call this with each observation. Never rejects. */
  async observe(seen: Seen): Promise<void> {
    const before = this.#archiveLsn;
    this.#archiveLsn = seen.inRecovery === true && seen.readsArchive ? seen.replayLsn : null;
    // A standby leader that was promoted by hand is given the archive again, but gets no WAL from it.
    // So require replay to advance.
    const isRestoring = before !== null && this.#archiveLsn !== null && this.#archiveLsn !== before;
    const following = `${seen.primarySlotName} ${seen.timeline}`;
    if (following === this.#chosenFor || !(isRestoring || seen.receiver?.status === "streaming")) return;
    this.#chosenFor = following;
    try {
      if (chosenTimeline(this.#pgdata) === Number.POSITIVE_INFINITY) return;
      const newest = newestTimeline(readdirSync(join(this.#pgdata, "pg_wal")));
      // A promotion removes this file before it writes its history file.
      if (existsSync(join(this.#pgdata, "standby.signal"))) await chooseTimeline(this.#pgdata, newest);
    } catch {
      // The archiver logs that it is waiting, and a later observation tries again.
      this.#chosenFor = "";
    }
  }
}

/** Call this before removing history files, whose numbers a promotion could use again. The next start reads pg_control. */
export function forgetChosenTimeline(pgdata: string): void {
  if (existsSync(pathIn(pgdata))) removeFileDurably(pathIn(pgdata));
}

/** Removes the history files of the timelines after `timeline`, unless one of those has WAL. */
export function removeLaterHistories(pgdata: string, timeline: number): void {
  const directory = join(pgdata, "pg_wal");
  const later = readdirSync(directory).filter((name) => timelineOf(name) > timeline);
  if (later.some((name) => !name.endsWith(".history"))) return;
  if (later.length > 0) forgetChosenTimeline(pgdata);
  for (const name of later) removeFileDurably(join(directory, name));
}
