/**
 * The timelines that the archive has. The cluster normally knows them all, but a rollback of every machine to a snapshot makes
 * it forget the later ones. A promotion would then take a number again, and mix two histories in the archive.
 */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { chosenTimeline } from "./chosen-timeline.js";

/** Every number in this range is asked for, and then the following ones until one is missing. */
export interface TimelineRange {
  readonly from: number;
  readonly to: number;
}

export interface ArchiveAnswer {
  readonly found: readonly number[];
  /** Why the search ended early, or null. */
  readonly failure: string | null;
  /** True if the question uses the archiver's own program and settings, so that archiving would fail too. */
  readonly isLikeArchiver: boolean;
  /** With archive_mode = always, a standby may archive a history file before its primary does. */
  readonly standbysArchive: boolean;
}

/** By default, begins after the newest local timeline. Resolves with null if the server has no command to ask with. */
export type AskArchive = (range: TimelineRange | null) => Promise<ArchiveAnswer | null>;

/** Why a primary must not archive its timeline. */
export type TimelineObstacle =
  | { readonly kind: "taken"; readonly timeline: number }
  | { readonly kind: "unknown"; readonly why: string };

const askEveryMs = 600_000;
/** Counts from the agent's start. */
const firstAnswerMs = 4000;

const pathIn = (pgdata: string) => join(pgdata, "pg_wal", "archive_status", "archived_timelines");

/** The timelines whose history files the archive had when this server was last promoted. */
export function timelinesInArchive(pgdata: string): number[] {
  return (readFileIfThere(pathIn(pgdata)) ?? "").split("\n").filter(Boolean).map(Number);
}

export class ArchivedTimelines {
  /** Resolves when the archive has first answered or failed, or a few seconds after the agent's start. */
  readonly firstAnswer: Promise<unknown>;
  readonly #pgdata: string;
  readonly #ask: AskArchive;
  readonly #log: (message: string) => void;
  readonly #found = new Set<number>();
  #canAsk = true;
  #hasAnswered = false;

  /** For a server that archives. */
  constructor(pgdata: string, ask: AskArchive, log: (message: string) => void) {
    this.#pgdata = pgdata;
    this.#ask = ask;
    this.#log = log;
    this.firstAnswer = Promise.race([this.refresh(), sleep(firstAnswerMs, undefined, { ref: false })]);
    // A snapshot that includes the memory does not restart the agent.
    setInterval(() => void this.refresh(), askEveryMs).unref();
  }

  /** As far as is known, without waiting. */
  get newest(): number {
    return Math.max(1, ...this.#found);
  }

  /** Never rejects. */
  async refresh(): Promise<void> {
    const known = this.newest;
    await this.#search(null);
    if (this.newest > known)
      this.#log(`the archive has timeline ${this.newest}; a promotion will take a higher number`);
  }

  /**
   * Call this before a new primary archives anything.
   * @param own the timelines that this server has opened since another was the primary, oldest first
   * @param inheritedFrom the first timeline whose history file the predecessors may not have archived
   */
  async obstacleTo(own: readonly number[], inheritedFrom: number | undefined): Promise<TimelineObstacle | null> {
    const chosen = chosenTimeline(this.#pgdata);
    const unarchived = own.filter((timeline) => timeline > chosen);
    const [first] = unarchived;
    if (first === undefined || !this.#canAsk) return null;
    const answer = await this.#search({ from: Math.min(first, inheritedFrom ?? first), to: Math.max(...unarchived) });
    if (answer === null) return null;
    const taken = unarchived.find((timeline) => this.#found.has(timeline));
    if (taken !== undefined && !answer.standbysArchive) return { kind: "taken", timeline: taken };
    // In an ordinary outage, the promotion knew the archive. A broken restore_command must not stop the archiving.
    if (answer.failure !== null && answer.isLikeArchiver && !this.#hasAnswered)
      return { kind: "unknown", why: answer.failure };
    // Archiving may be what frees a full disk.
    await writeFile(pathIn(this.#pgdata), [...this.#found].join("\n"), { mode: 0o600 }).catch(() => undefined);
    return null;
  }

  /** Never rejects. */
  async #search(range: TimelineRange | null): Promise<ArchiveAnswer | null> {
    const answer = await this.#ask(range).catch((error: unknown) => ({
      found: [],
      failure: describeError(error),
      isLikeArchiver: false,
      standbysArchive: false,
    }));
    this.#canAsk = answer !== null;
    if (answer?.failure === null) {
      this.#hasAnswered = true;
      // The operator may have changed to another archive.
      for (const timeline of this.#found) if (timeline >= (range?.from ?? 0)) this.#found.delete(timeline);
    }
    for (const timeline of answer?.found ?? []) this.#found.add(timeline);
    return answer;
  }
}
