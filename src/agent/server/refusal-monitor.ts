/**
 * Notices a standby that cannot stream from a reachable upstream, and remembers what has been tried since it last streamed.
 * Each remedy ends this agent, so a file records the last one.
 */
import type { RepairCause, Stalls } from "../../control/failover/decisions.js";
import { FailingStreamWatch } from "../../control/server/stalls/failing-stream.js";
import type { StandbySample } from "../../control/server/stalls/standby-sample.js";
import type { Millis } from "../../raft/types.js";
import type { StateStore } from "../environment.js";

export interface RefusalMonitorOptions {
  readonly store: Pick<StateStore, "readFile" | "writeFile">;
  /** The token of the rejoin that `prepare` abandoned before this start, or "". */
  readonly rejoinGivenUp: string;
  readonly couldStream: () => Promise<boolean>;
  /** Adds a sentence about this node to the cluster's history. */
  readonly recordNotice: (what: string) => Promise<unknown>;
}

const lastRemedyFile = "stream.repair";

export class RefusalMonitor {
  readonly #options: RefusalMonitorOptions;
  readonly #watch = new FailingStreamWatch();
  #previous: StandbySample | null = null;
  #lastRemedy: Stalls["lastRemedy"] = null;
  /** The content of `lastRemedyFile`, once it has been read. */
  #recorded: string | undefined;

  constructor(options: RefusalMonitorOptions) {
    this.#options = options;
  }

  get sample(): Pick<Stalls, "isRefused" | "lastRemedy"> {
    return { isRefused: this.#watch.isRefused, lastRemedy: this.#lastRemedy };
  }

  /** Call this every few seconds. */
  async check(sample: StandbySample, isUpstreamRunning: boolean, nowMs: Millis): Promise<void> {
    const { store, couldStream, rejoinGivenUp } = this.#options;
    if (this.#recorded === undefined) {
      const text = (await store.readFile(lastRemedyFile)) ?? "";
      // A re-clone that was given up has not been tried.
      if (text === "rebuild" && rejoinGivenUp !== "") await this.#record("restart");
      else this.#recorded = text;
      this.#lastRemedy = this.#recorded === "restart" || this.#recorded === "rebuild" ? this.#recorded : null;
    }
    if (this.#watch.observe(sample, isUpstreamRunning, nowMs)) this.#watch.noteTest(await couldStream());

    // A receiver that is about to be refused also shows "streaming" for a moment, so the same one must stream in two
    // samples. That is stricter than `FailingStreamWatch`, which only asks whether the receiver is still running.
    const [before, now] = [this.#previous?.receiver, sample.receiver];
    this.#previous = sample;
    const streams = before?.status === "streaming" && now?.status === "streaming" && before.pid === now.pid;
    if (!streams || this.#recorded === "") return;
    await this.#record("");
    this.#lastRemedy = null;
  }

  async noteRepair(cause: RepairCause | undefined): Promise<void> {
    const remedy = cause === "refused" ? "restart" : cause === "refused-again" ? "rebuild" : null;
    if (remedy === null || remedy === this.#recorded) return;
    // A failed write is repeated at each attempt, and must not fill the history with notices.
    await this.#record(remedy);
    const repaired = remedy === "restart" ? "restarted" : "re-cloned";
    await this.#options.recordNotice(
      `cannot stream the WAL after ${this.#previous?.replayLsn} from a reachable upstream, and will be ${repaired}`,
    );
  }

  async #record(text: string): Promise<void> {
    await this.#options.store.writeFile(lastRemedyFile, text);
    this.#recorded = text;
  }
}
