/**
 * Detects a standby whose WAL receivers keep exiting although the upstream admits them. This is the last resort after the rules
 * that compare positions and timelines, so it uses neither. A network fault or a refused login does not count: no repair of
 * this node would end it.
 */
import type { Millis } from "../../../raft/types.js";
import { localWalEnd, type StandbySample, waitsForWal } from "./standby-sample.js";
import { stallLimitMs } from "./timer.js";

/** The upstream must pass this many tests in a row, so that the receiver has also tried while it could have succeeded. */
const testsNeeded = 4;

export class FailingStreamWatch {
  #position = "";
  #receiverPid: number | undefined;
  /** When the previous sample was taken, if the stream was failing then. */
  #failedAtMs: Millis | null = null;
  /** How long it has failed since the last test. A failover interrupts the count, but does not reset it. */
  #failedMs: Millis = 0;
  #passedTests = 0;

  /** Returns true if the caller must now test the upstream, and pass the result to `noteTest`. */
  observe(sample: StandbySample, isUpstreamRunning: boolean, nowMs: Millis): boolean {
    const { replayLsn, receiver, hasUpstream, retryIntervalMs } = sample;
    const position = `${replayLsn} ${localWalEnd(sample)}`;
    const staysConnected = receiver !== null && receiver.pid === this.#receiverPid;
    if (position !== this.#position || staysConnected) [this.#failedMs, this.#passedTests] = [0, 0];
    const isFailing = hasUpstream && isUpstreamRunning && waitsForWal(sample) && !staysConnected;
    if (isFailing) this.#failedMs += nowMs - (this.#failedAtMs ?? nowMs);
    // Another upstream gets a chance of its own.
    else this.#passedTests = Math.min(this.#passedTests, testsNeeded - 1);
    this.#position = position;
    this.#receiverPid = receiver?.pid;
    this.#failedAtMs = isFailing ? nowMs : null;
    return this.#failedMs >= Math.max(stallLimitMs / testsNeeded, retryIntervalMs);
  }

  noteTest(couldStream: boolean): void {
    this.#failedMs = 0;
    this.#passedTests = couldStream ? this.#passedTests + 1 : 0;
  }

  get isRefused(): boolean {
    return this.#passedTests >= testsNeeded;
  }
}
