/** Kills a program, with its descendants, when it has made no progress for too long (docs/reference/time-limits.md). */
import { setTimeout as sleep } from "node:timers/promises";
import { type Activity, hasAdvanced, leastWorkBytes } from "../../control/server/activity.js";
import { NetworkActivity } from "./network-activity.js";
import {
  descendantsOf,
  type ProcessEntry,
  processTable,
  storageWaitsOf,
  sum,
  totalBytesOf,
} from "./process-activity.js";
import { startTimeOf } from "./processes.js";

export interface StallOptions {
  /** The limit on time without progress, unless the environment sets one. */
  readonly stallLimitMs?: number;
  /** Asked while the program looks idle, for work that is done elsewhere. A changed answer is progress; null is none. */
  readonly remoteProgress?: () => Promise<string | null>;
  /** True while the work of its children says nothing about the program's progress. */
  readonly ignoresChildren?: () => boolean;
  readonly warn?: (message: string) => void;
}

export const stallVariable = "PG_REPLICA_STALL_TIMEOUT";
/** A base backup of a standby is silent during its restartpoint. */
const defaultLimitMs = 600_000;
const pollsPerLimit = 10;
const maxPollIntervalMs = 10_000;
const exitPollMs = 50;
const slowExitMs = 5000;

/** Returns 0 for no limit. @throws if the environment variable is invalid */
export function stallLimitOf({ stallLimitMs = defaultLimitMs }: StallOptions): number {
  const text = process.env[stallVariable] ?? "";
  if (text === "") return stallLimitMs;
  if (/^\d+$/.test(text)) return Number(text) * 1000;
  throw new Error(`invalid value for ${stallVariable}: "${text}"; specify whole seconds, or 0 for no limit`);
}

export class StallGuard {
  readonly #pid: number;
  readonly #limitMs: number;
  readonly #options: StallOptions;
  readonly #pollIntervalMs: number;
  #timer: NodeJS.Timeout | undefined;
  #isOver = false;
  /** Counts polls instead of time, so that a suspended job or machine does not use up the limit. */
  #idlePolls = 0;
  #mark: Activity = { bytes: 0, storageWaits: null };
  readonly #network = new NetworkActivity();
  #networkMark = 0;
  #remoteMark: string | null = null;
  #killed: Promise<void> | null = null;

  constructor(pid: number, limitMs: number, options: StallOptions) {
    this.#pid = pid;
    this.#limitMs = limitMs;
    this.#options = options;
    this.#pollIntervalMs = Math.min(maxPollIntervalMs, limitMs / pollsPerLimit);
    this.#schedule();
  }

  /** Call this when the program reports progress itself. */
  advanced(): void {
    this.#idlePolls = 0;
  }

  /** Call this when the program has exited. Resolves with true if it was killed, once nothing is left of it. */
  async end(): Promise<boolean> {
    this.#isOver = true;
    clearTimeout(this.#timer);
    await this.#killed;
    return this.#killed !== null;
  }

  #schedule(): void {
    this.#timer = setTimeout(() => void this.#poll(), this.#pollIntervalMs);
  }

  async #poll(): Promise<void> {
    this.#idlePolls += 1;
    const tree = this.#tree();
    if (this.#hasWorked(tree) || (await this.#hasUsedNetwork(tree)) || (await this.#hasWorkedRemotely()))
      this.advanced();
    if (this.#isOver) return;
    if (this.#idlePolls * this.#pollIntervalMs < this.#limitMs) this.#schedule();
    else this.#killed = this.#kill();
  }

  #tree(): ProcessEntry[] {
    const table = processTable();
    const children = this.#options.ignoresChildren?.() ? [] : descendantsOf(table, this.#pid);
    return [...table.filter(({ pid }) => pid === this.#pid), ...children];
  }

  #hasWorked(tree: readonly ProcessEntry[]): boolean {
    const now = { bytes: sum(tree.map(({ pid }) => totalBytesOf(pid))), storageWaits: storageWaitsOf(tree) };
    // The sum falls when a process leaves the tree.
    const hasWorked = hasAdvanced(this.#mark, now) || now.bytes < this.#mark.bytes;
    if (hasWorked) this.#mark = now;
    return hasWorked;
  }

  async #hasUsedNetwork(tree: readonly ProcessEntry[]): Promise<boolean> {
    await this.#network.sample(tree.map(({ pid }) => pid));
    const bytes = this.#network.bytesOf();
    if (bytes - this.#networkMark < leastWorkBytes) return false;
    this.#networkMark = bytes;
    return true;
  }

  async #hasWorkedRemotely(): Promise<boolean> {
    const answer = (await this.#options.remoteProgress?.()) ?? null;
    if (answer === null || answer === this.#remoteMark) return false;
    this.#remoteMark = answer;
    return true;
  }

  /**
   * The program has no process group of its own, because it must keep the terminal. The wait for its end has no limit:
   * a survivor could write into the directory that the caller fills next.
   */
  async #kill(): Promise<void> {
    const pids = [this.#pid, ...descendantsOf(processTable(), this.#pid).map(({ pid }) => pid)];
    const startTimes = new Map(pids.map((pid) => [pid, startTimeOf(pid)]));
    const survivors = () => pids.filter((pid) => startTimes.get(pid) && startTimes.get(pid) === startTimeOf(pid));
    for (const pid of pids) {
      try {
        process.kill(pid, "SIGKILL");
      } catch {
        // It has exited, or runs as another user and is reported below.
      }
    }
    for (let waitedMs = 0; survivors().length > 0; waitedMs += exitPollMs) {
      if (waitedMs === slowExitMs) {
        this.#options.warn?.(
          `waiting for process ${survivors().join(", ")}, which made no progress and could not be killed; end it, or repair the storage that it waits for`,
        );
      }
      await sleep(exitPollMs);
    }
  }
}
