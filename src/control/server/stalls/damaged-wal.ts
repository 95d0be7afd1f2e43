/**
 * Detects a standby whose replay cannot get past WAL that it has received.
 *
 * PostgreSQL starts a WAL receiver to get an invalid record again. But it remembers having received that position, so it
 * reads the same bytes at once, and ends the receiver before that has replaced them. This repeats until a restart.
 */
import type { Millis } from "../../../raft/types.js";
import type { Stalls } from "../../failover/decisions.js";
import { type Finding, findingOf } from "../../values/findings.js";
import { localWalEnd, type StandbySample } from "./standby-sample.js";
import { StallTimer } from "./timer.js";

const minTimeoutMs = 2500;

export class DamageWatch {
  readonly #timer = new StallTimer();
  /** Forgotten when replay advances. */
  damage: Stalls["damage"] = null;

  /**
   * Returns true if the startup process has looked for more WAL in vain, although more has arrived. Either that is damaged,
   * or it ends inside a record. The caller must find out which, and have it fetched again, which is harmless in both cases.
   */
  isStuck(sample: StandbySample, nowMs: Millis): boolean {
    const { replayLsn, waitEvent, retryIntervalMs, startup } = sample;
    if (this.damage?.lsn !== replayLsn) this.damage = null;
    const end = localWalEnd(sample);
    const stalledMs = this.#timer.observe(end === replayLsn ? null : `${replayLsn} ${end}`, nowMs);
    const isParked = waitEvent === "RecoveryRetrieveRetryInterval" && startup?.state !== "stopped";
    if (!isParked || stalledMs < Math.max(minTimeoutMs, 2 * retryIntervalMs)) return false;
    this.#timer.observe(null, nowMs);
    return true;
  }

  /** Lasts until replay advances. */
  get finding(): Finding | null {
    if (this.damage === null) return null;
    const facts = { hasDamagedWal: true, isHung: true, cannotBePromoted: true, cannotServeReads: true } as const;
    return findingOf(facts, {
      check: "replay",
      level: "error",
      subject: "WAL replay",
      problem: `its WAL is damaged after ${this.damage.lsn}, and replay cannot continue`,
      fix: 'Check the WAL volumes of this node and its upstream. If the agent does not repair it within a minute, restart this node or run "pg_replica reinit".',
    });
  }
}
