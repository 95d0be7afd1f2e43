/** Detects a standby that receives nothing although its upstream has more WAL. */
import type { Millis } from "../../../raft/types.js";
import type { Stalls } from "../../failover/decisions.js";
import { type Finding, findingOf, warning } from "../../values/findings.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";
import { localWalEnd, type StandbySample, waitsForWal } from "./standby-sample.js";
import { forOver, StallTimer, stallLimitMs } from "./timer.js";

/** How long a WAL receiver may take to exit. */
const exitLimitMs = 5000;

const receivesNothing = warning(
  "streaming",
  "WAL receiver",
  `it has received no WAL ${forOver(stallLimitMs)}, although its upstream has more`,
  "See the server logs of this node and its upstream. Check for a firewall, a network that loses large packets (a wrong MTU) or a hung disk.",
);

/** A pledge waits for the receiver's exit. */
function cannotExit(pid: number): Finding {
  const problem = `its WAL receiver (PID ${pid}) neither receives WAL nor exits`;
  const fix = "Check this node's WAL volume and the state of that process, and then restart the node.";
  return findingOf(
    { isHung: true, cannotBePromoted: true },
    { ...warning("streaming", "WAL receiver", problem, fix), level: "error" },
  );
}

export class ReceivingWatch {
  readonly #timer = new StallTimer();
  #stalledMs: Millis = 0;
  #walEnd: Lsn | null = null;
  #latestEndLsn: Lsn | null = null;
  /** The number of reconnections since new WAL last arrived. */
  #reconnections = 0;
  #ended: { readonly pid: number; readonly atMs: Millis } | null = null;

  /** @param offered see `offeredPosition` */
  observe(sample: StandbySample, offered: Lsn | null, nowMs: Millis): Finding | null {
    const { receiver } = sample;
    const walEnd = localWalEnd(sample);
    if (walEnd !== this.#walEnd) this.#reconnections = 0;
    if (receiver?.pid !== this.#ended?.pid) this.#ended = null;
    this.#walEnd = walEnd;
    // A new receiver first fetches the current segment again. Until it has, only the sender's position shows its progress.
    this.#latestEndLsn = receiver?.latestEndLsn ?? this.#latestEndLsn;
    const hasWork = offered !== null && compareLsn(offered, walEnd) > 0 && shouldReceive(sample);
    this.#stalledMs = this.#timer.observe(hasWork ? `${walEnd} ${this.#latestEndLsn}` : null, nowMs);
    if (this.#ended !== null && nowMs - this.#ended.atMs >= exitLimitMs) return cannotExit(this.#ended.pid);
    if (this.#stalledMs < stallLimitMs) return null;
    return receiver?.isStopped ? cannotExit(receiver.pid) : receivesNothing;
  }

  /**
   * Call this after `observe`. PostgreSQL starts the next receiver only when replay needs WAL, so the receiver of a paused,
   * delayed or blocked standby does not count.
   */
  silentReceiver(sample: StandbySample): Stalls["silentReceiver"] {
    if (this.#stalledMs === 0 || sample.receiver === null || !waitsForWal(sample)) return null;
    return { pid: sample.receiver.pid, forMs: this.#stalledMs, reconnections: this.#reconnections };
  }

  /**
   * Call this after `observe`. True if no WAL has arrived since the last sample, and the cause is on this machine. That needs no
   * long wait, because neither the primary nor a slow network can be to blame.
   */
  isStuck({ receiver }: StandbySample): boolean {
    return this.#stalledMs > 0 && (receiver?.isStopped === true || receiver?.isInIo === true);
  }

  noteEnded(pid: number, nowMs: Millis): void {
    this.#reconnections += 1;
    this.#ended ??= { pid, atMs: nowMs };
  }
}

/** PostgreSQL starts a receiver, or moves it to the next timeline, only after it has replayed all local WAL. */
function shouldReceive(sample: StandbySample): boolean {
  const { hasUpstream, receiver } = sample;
  return hasUpstream && (waitsForWal(sample) || (receiver !== null && receiver.status !== "waiting"));
}
