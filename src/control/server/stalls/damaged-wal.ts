/**
 * Detects a standby whose replay cannot get past WAL that it has received.
 *
 * PostgreSQL starts a WAL receiver to get an invalid record again. But it remembers having received that position, so it
 * reads the same bytes at once, and ends the receiver before that has replaced them. This repeats until a restart.
 *
 * A standby is repaired in the same way if the primary refuses to send it damaged WAL. Its own WAL may then be sound.
 */
import type { Millis } from "../../../raft/types.js";
import type { Stalls } from "../../failover/decisions.js";
import { type Finding, findingOf, warning } from "../../values/findings.js";
import type { Lsn } from "../../values/lsn.js";
import { localWalEnd, type StandbySample } from "./standby-sample.js";
import { StallTimer } from "./timer.js";

const minTimeoutMs = 2500;

export class DamageWatch {
  readonly #timer = new StallTimer();
  /** Forgotten when replay advances. */
  damage: Stalls["damage"] = null;
  /** True if the damage is only in the primary's files. */
  #isOnlyWithheld = false;

  /**
   * Returns true if the startup process has looked for more WAL in vain, although more has arrived. Either that is damaged,
   * or it ends inside a record. The caller must find out which, and have it fetched again, which is harmless in both cases.
   * @param isWithheld true if the primary cannot send what this standby needs, so that nothing more need have arrived
   */
  isStuck(sample: StandbySample, nowMs: Millis, isWithheld: boolean): boolean {
    const { replayLsn, waitEvent, retryIntervalMs, startup } = sample;
    if (this.damage?.lsn !== replayLsn || (this.#isOnlyWithheld && !isWithheld)) this.damage = null;
    const end = localWalEnd(sample);
    const stalledMs = this.#timer.observe(end === replayLsn && !isWithheld ? null : `${replayLsn} ${end}`, nowMs);
    const isParked = waitEvent === "RecoveryRetrieveRetryInterval" && startup?.state !== "stopped";
    if (!isParked || stalledMs < Math.max(minTimeoutMs, 2 * retryIntervalMs)) return false;
    this.#timer.observe(null, nowMs);
    return true;
  }

  /** Call this when `isStuck` has turned out to mean damage. */
  note(lsn: Lsn, isOwn: boolean): void {
    this.#isOnlyWithheld = !isOwn && (this.damage === null || this.#isOnlyWithheld);
    this.damage ??= { lsn, refetches: 0, isInHistory: false };
  }

  /** Lasts until replay advances. */
  get finding(): Finding | null {
    if (this.damage === null) return null;
    if (this.#isOnlyWithheld) {
      const problem = `it cannot stream after ${this.damage.lsn}, because the primary's copy of the WAL is damaged`;
      const fix = `Check the primary's WAL volume. If this node is not repaired within a minute, see its other findings.`;
      return findingOf({ hasDamagedWal: true }, warning("streaming", "WAL receiver", problem, fix));
    }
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
