/** The startup process of a server that lets nobody in, seen from outside. */
import type { Lsn } from "../../control/types.js";
import { processorTicksOf, serversIn, titleOf } from "../prepare/processes.js";
import type { ServerObservation } from "../types.js";
import { isConsistentAt } from "./control-file.js";
import { isAsleep } from "./postmaster.js";

/** Between looks at its end of the WAL, where it looks for more twice a second. */
const restTicks = 1;
/** A start that rests this long waits for something that does not come. */
const restPatienceMs = 3000;

/** As the supervisor reads it in shared memory. */
export interface ReplayEnd {
  readonly lsn: Lsn;
  readonly timeline: number;
  /** It has found no more WAL anywhere. */
  readonly atEnd: boolean;
}

export class StartupProcess {
  readonly #pgdata: string;
  #resting: { readonly pid: number; readonly ticks: number; readonly sinceMs: number } | null = null;

  constructor(pgdata: string) {
    this.#pgdata = pgdata;
  }

  /** For how long it has slept whenever it was looked at, and used no processor time worth speaking of: it replays nothing. */
  #restsForMs(): number {
    const pid = this.#resting?.pid ?? serversIn(this.#pgdata).find(isStartupProcess) ?? null;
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

  /** It was told to follow another server, or none: what it does next is not known yet. */
  disturbed(): void {
    this.#resting = null;
  }

  /**
   * At the end of all WAL that there is here; null: more may come. Damaged or lost WAL may end before the data are consistent: then it
   * has no position, and only that there is no more is known.
   */
  async end(
    ask: () => Promise<ReplayEnd>,
  ): Promise<Pick<ServerObservation, "inRecovery" | "replayDone" | "replayLsn" | "timeline"> | null> {
    if (this.#restsForMs() < restPatienceMs) return null;
    const { lsn, timeline, atEnd } = await ask();
    const isConsistent = atEnd ? isConsistentAt(this.#pgdata, lsn) : null;
    if (isConsistent === null) return null;
    if (!isConsistent) return { inRecovery: null, replayDone: true, replayLsn: null, timeline: null };
    return { inRecovery: true, replayDone: true, replayLsn: lsn, timeline };
  }
}

/** "postgres: main: startup recovering 00000002000000000000001A" */
function isStartupProcess(pid: number): boolean {
  return /^postgres: (?:.*: )?startup\b/.test(titleOf(pid));
}
