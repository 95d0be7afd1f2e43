/**
 * The timelines that the archive has. The cluster normally knows them all, but a rollback of every machine to a snapshot makes
 * it forget the later ones. A promotion would then take a number again, and mix two histories in the archive.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import {
  chosenTimeline,
  hasArchiveAnswered,
  noteArchiveAnswered,
  noteTimelinesInArchive,
  type TimelinesInArchive,
  timelinesInArchive,
} from "./chosen-timeline.js";

/** Every number in this range is asked for, and then the following ones until one is missing. */
export interface TimelineRange {
  readonly from: number;
  /** The primary's own timeline, with whose history the archive is compared. */
  readonly to: number;
}

export interface ArchiveAnswer extends TimelinesInArchive {
  /** Why the search ended early, or null. */
  readonly failure: string | null;
  /** True if the question uses the archiver's own program and settings, so that archiving would fail too. */
  readonly isLikeArchiver: boolean;
}

/** By default, begins after the newest local timeline. Resolves with null if the server has no command to ask with. */
export type AskArchive = (range: TimelineRange | null) => Promise<ArchiveAnswer | null>;

/** Why a primary must not archive its timeline. */
export type TimelineObstacle = { readonly kind: "taken" } | { readonly kind: "unknown"; readonly why: string };

const noAnswer: ArchiveAnswer = { found: [], foreign: [], failure: null, isLikeArchiver: false };

const askEveryMs = 600_000;
/** Counts from the agent's start. */
const firstAnswerMs = 4000;

export class ArchivedTimelines {
  /** Resolves when the archive has first answered or failed, or a few seconds after the agent's start. */
  readonly firstAnswer: Promise<unknown>;
  readonly #pgdata: string;
  readonly #ask: AskArchive;
  readonly #log: (message: string) => void;
  readonly #found = new Set<number>();
  #canAsk = true;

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
   * @param inheritedFrom the first timeline whose history file the predecessors may not have archived
   */
  async obstacleTo(timeline: number, inheritedFrom = timeline): Promise<TimelineObstacle | null> {
    const chosen = chosenTimeline(this.#pgdata);
    if (timeline <= chosen) return null;
    const range = { from: Math.min(chosen + 1, inheritedFrom), to: timeline };
    const answer = (this.#canAsk ? await this.#search(range) : null) ?? noAnswer;
    const unrefuted = answer.failure === null ? [] : timelinesInArchive(this.#pgdata).foreign;
    const foreign = [...new Set([...unrefuted, ...answer.foreign])];
    await noteTimelinesInArchive(this.#pgdata, { found: [...this.#found], foreign });
    if (foreign.includes(timeline)) return { kind: "taken" };
    // A restore_command that has never worked counts as none. Waiting for it would fill the disk although archiving works.
    const willAnswer = answer.isLikeArchiver || hasArchiveAnswered(this.#pgdata);
    return answer.failure !== null && willAnswer ? { kind: "unknown", why: answer.failure } : null;
  }

  /** Never rejects. */
  async #search(range: TimelineRange | null): Promise<ArchiveAnswer | null> {
    const answer = await this.#ask(range).catch((error: unknown) => ({ ...noAnswer, failure: describeError(error) }));
    this.#canAsk = answer !== null;
    if (answer?.failure === null) {
      // The operator may have changed to another archive.
      for (const timeline of this.#found) if (timeline >= (range?.from ?? 0)) this.#found.delete(timeline);
    }
    for (const timeline of answer?.found ?? []) this.#found.add(timeline);
    if (answer?.failure === null) await noteArchiveAnswered(this.#pgdata);
    return answer;
  }
}
