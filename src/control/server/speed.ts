/**
 * Describes a server that works, but slowly. That causes no failover, because a successor would have the same load. It is
 * reported so that an operator can decide, and so that `doctor` does not promise a quick failover to a slow standby.
 */

import type { Millis } from "../../raft/types.js";
import { type Finding, findingOf, warning } from "../values/findings.js";
import { type Lsn, parseLsn } from "../values/lsn.js";

/** A promotion makes dozens of flushes, so it takes many seconds if each takes this long. */
export const slowWriteMs = 500;
const slowCommitMs = 1000;
/** A commit or a backlog must be slow for this long, so that a burst or a pause for a snapshot is not reported. */
const lastingMs = 12_000;
/** Replay that delays a failover by less is not worth a warning. */
const longReplayMs = 30_000;
/** Assumed while replay stands still, because a failover ends a pause and terminates conflicting queries. */
const usualReplayBytesPerMs = 50_000;

function slowness(subject: string, problem: string, fix: string): Finding {
  return findingOf({ isSlow: true }, warning("speed", subject, problem, fix));
}

export function slowVolumeFinding(name: string): Finding {
  const problem = `test writes to ${name} take more than ${slowWriteMs} ms`;
  return slowness(name, problem, "Check this node's storage and its kernel log.");
}

/** @param candidate null if no standby can take over now */
export function replacementAdvice(candidate: string | null): string {
  const command = `pg_replica failover --candidate ${candidate ?? "NODE"}`;
  return `Check its storage and processes. To replace it regardless, run "${command}".`;
}

/** True if the finding's fix is `replacementAdvice`. */
export function isAboutSlowPrimary({ check, subject }: Finding): boolean {
  return check === "unresponsive" || (check === "speed" && subject === "commits");
}

/** Rounds down to one of a few values, because every change in a finding is gossiped. */
function roughly(ms: Millis): string {
  const seconds = [3600, 1800, 600, 300, 120, 60, 30, 10, 5, 2].find((step) => ms >= step * 1000) ?? 1;
  return seconds < 120 ? `${seconds} s` : `${seconds / 60} min`;
}

/** Follows the durations of a primary's commit probes. */
export class CommitSpeed {
  /** Null unless the last commit was slow. `sinceMs` is when the first slow one in a row began. */
  #slow: { readonly sinceMs: Millis; readonly lastMs: Millis } | null = null;

  note(tookMs: Millis, nowMs: Millis): void {
    const sinceMs = this.#slow?.sinceMs ?? nowMs - tookMs;
    this.#slow = tookMs < slowCommitMs ? null : { sinceMs, lastMs: tookMs };
  }

  reset(): void {
    this.#slow = null;
  }

  findings(nowMs: Millis, candidate: () => string | null): Finding[] {
    if (this.#slow === null || nowMs - this.#slow.sinceMs < lastingMs) return [];
    const problem = `the primary is slow: a commit takes ${roughly(this.#slow.lastMs)} or more`;
    return [slowness("commits", problem, replacementAdvice(candidate()))];
  }
}

interface ReplaySample {
  readonly atMs: Millis;
  readonly replayed: bigint;
  readonly received: bigint;
}

/** Estimates how long a standby would need to replay the WAL that it has received, which it must do before a promotion. */
export class ReplaySpeed {
  /** The oldest is just over `lastingMs` old. */
  #samples: ReplaySample[] = [];

  note(replayLsn: Lsn, receiveLsn: Lsn, nowMs: Millis): void {
    const sample = { atMs: nowMs, replayed: parseLsn(replayLsn), received: parseLsn(receiveLsn) };
    // The speed of a server that has run out of WAL says nothing.
    if (sample.replayed >= sample.received) this.#samples = [];
    else this.#samples.push(sample);
    while (nowMs - (this.#samples[1]?.atMs ?? nowMs) >= lastingMs) this.#samples.shift();
  }

  reset(): void {
    this.#samples = [];
  }

  get findings(): Finding[] {
    const [first, last] = [this.#samples[0], this.#samples.at(-1)];
    if (first === undefined || last === undefined || last.atMs - first.atMs < lastingMs) return [];
    // The server has replayed all that it had then, so it is at most that far behind.
    if (last.replayed >= first.received) return [];
    const bytesPerMs = Number(last.replayed - first.replayed) / (last.atMs - first.atMs);
    const neededMs = Number(last.received - last.replayed) / (bytesPerMs > 0 ? bytesPerMs : usualReplayBytesPerMs);
    if (neededMs < longReplayMs) return [];
    const problem = `it needs ${roughly(neededMs)} or more to replay the WAL that it has received`;
    const fix =
      "Check this node's storage and load, or wait until it has caught up. " +
      "After a failover, commits wait that long if no other standby can confirm them.";
    return [slowness("replay", problem, fix)];
  }
}
