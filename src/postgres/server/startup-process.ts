/** Observes the startup process through the operating system, which works even if the server rejects connections. */
import type { ProcessSample } from "../../control/server/stalls/standby-sample.js";
import type { Lsn } from "../../control/values/lsn.js";
import { Deadline } from "../deadline.js";
import { isConsistentAt, pollControlFile, replayedPast } from "../formats/control-file.js";
import type { ServerObservation } from "../observation.js";
import { openFilesOf, storageWaitsOf } from "../os/process-activity.js";
import { childrenOf, processorTicksOf, serversIn, statFields, titleOf } from "../os/processes.js";
import { isAsleep } from "./postmaster.js";

/** The CPU ticks that an idle startup process can use between polls. It checks for more WAL twice a second. */
const restTicks = 1;
/** A startup process that has been idle this long is waiting for WAL that will not arrive. */
const restTimeoutMs = 3000;

/** The replay position, which the supervisor reads from shared memory. */
export interface ReplayEnd {
  readonly lsn: Lsn;
  readonly timeline: number;
  /** True if the process has found no more WAL in any source. */
  readonly atEnd: boolean;
}

export class StartupProcess {
  readonly #pgdata: string;
  #resting: { readonly pid: number; readonly ticks: number; readonly sinceMs: number } | null = null;

  constructor(pgdata: string) {
    this.#pgdata = pgdata;
  }

  /**
   * How long the process has been asleep at every poll and used almost no CPU time, which means that it is replaying
   * nothing.
   */
  #restsForMs(): number {
    const pid = this.#resting?.pid ?? findStartupProcess(this.#pgdata);
    const ticks = pid === null ? null : processorTicksOf(pid);
    if (pid === null || ticks === null || !isAsleep(pid)) {
      this.#resting = null;
      return 0;
    }
    const nowMs = performance.now();
    if (this.#resting === null || ticks - this.#resting.ticks > restTicks) {
      this.#resting = { pid, ticks, sinceMs: nowMs };
    }
    return nowMs - this.#resting.sinceMs;
  }

  /** Call this when the upstream changes or WAL is handed over, because earlier observations then no longer apply. */
  disturbed(): void {
    this.#resting = null;
  }

  /**
   * Returns the position at the end of all local WAL, or null if more may be replayed. If damaged or missing WAL ends
   * before the data is consistent, the result has no position.
   */
  async end(
    ask: () => Promise<ReplayEnd>,
  ): Promise<Pick<ServerObservation, "inRecovery" | "replayDone" | "replayLsn" | "timeline" | "shortWal"> | null> {
    if (this.#restsForMs() < restTimeoutMs) return null;
    const { lsn, timeline, atEnd } = await ask();
    const isConsistent = atEnd ? isConsistentAt(this.#pgdata, lsn) : null;
    if (isConsistent === null) return null;
    if (isConsistent) return { inRecovery: true, replayDone: true, replayLsn: lsn, timeline };
    const control = await pollControlFile(this.#pgdata);
    if (control === null) return null;
    const minRecoveryLsn = replayedPast(control, lsn);
    const short = minRecoveryLsn !== null && { shortWal: { endLsn: lsn, timeline, minRecoveryLsn } };
    return { inRecovery: null, replayDone: true, replayLsn: null, timeline: null, ...short };
  }
}

/** Most promotions are over before the first sample. */
const sampleEveryMs = 250;

/**
 * Tells a slow promotion from a stuck one. PostgreSQL reports no progress while it creates and flushes the files of every
 * unlogged table. Bytes read and wake-ups would not do, because each repetition of the request causes some.
 */
export class PromotionWatch {
  readonly #pgdata: string;
  /** Each combination of open files counts once, so that a process which retries something does not seem to advance. */
  readonly #seenFiles = new Set<string>();
  #pid: number | null = null;
  #storageWaits: number | null = null;
  #nextSample = new Deadline(sampleEveryMs);

  constructor(pgdata: string) {
    this.#pgdata = pgdata;
  }

  /** True if the startup process has moved on to other files, or has completed a wait for storage. Cheap to call often. */
  hasAdvanced(): boolean {
    if (!this.#nextSample.passed) return false;
    this.#nextSample = new Deadline(sampleEveryMs);
    this.#pid ??= findStartupProcess(this.#pgdata);
    const pid = this.#pid;
    if (pid === null) return false;
    const before = { files: this.#seenFiles.size, storageWaits: this.#storageWaits };
    this.#seenFiles.add(openFilesOf(pid).join("\0"));
    this.#storageWaits = storageWaitsOf([{ pid, state: statFields(pid)?.[0] ?? "" }]) ?? before.storageWaits;
    const hasMovedOn = before.files > 0 && this.#seenFiles.size > before.files;
    return hasMovedOn || (before.storageWaits !== null && this.#storageWaits !== before.storageWaits);
  }
}

export function findStartupProcess(pgdata: string): number | null {
  return serversIn(pgdata).find(isStartupProcess) ?? null;
}

/** The startup process also runs recovery_end_command, but only restore_command is given one of these files to write. */
export function runsRestoreCommand(startupPid: number): boolean {
  return childrenOf(startupPid).some((pid) => /pg_wal\/RECOVERY(XLOG|HISTORY)/.test(titleOf(pid)));
}

const processStates: Readonly<Record<string, ProcessSample["state"]>> = { T: "stopped", t: "stopped", D: "io" };

/** Returns null if the process is gone. */
export function sampleProcess(pid: number): ProcessSample | null {
  const fields = statFields(pid);
  const cpuTicks = processorTicksOf(pid, fields);
  return cpuTicks === null ? null : { state: processStates[fields?.[0] ?? ""] ?? "other", cpuTicks };
}

/** "postgres: main: startup recovering 00000002000000000000001A" */
export function isStartupProcess(pid: number): boolean {
  return /^postgres: (?:.*: )?startup\b/.test(titleOf(pid));
}
