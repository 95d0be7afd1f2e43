import type { StandbySample } from "../../../../../src/control/server/stalls/standby-sample.js";

export const receiver = { pid: 70, status: "streaming", latestEndLsn: "0/200", isStopped: false };
export const startup = { state: "other", cpuTicks: 5 } as const;

/** A streaming standby that has replayed all its WAL, up to 0/200. */
export function standby(change: Partial<StandbySample> = {}): StandbySample {
  return {
    replayLsn: "0/200",
    receiveLsn: "0/200",
    isPaused: false,
    hasUpstream: true,
    hasRestoreCommand: false,
    retryIntervalMs: 500,
    waitEvent: "RecoveryWalStream",
    startup,
    receiver,
    ...change,
  };
}

/** Calls `observe` every second from 0 to `untilS`. Returns the results, indexed by the second. */
export function everySecond<T>(untilS: number, observe: (nowMs: number) => T): T[] {
  return Array.from({ length: untilS + 1 }, (_, second) => observe(second * 1000));
}

/** The first second with a result, or -1. */
export const firstAt = (results: readonly unknown[]): number => results.findIndex((result) => result !== null);

export const lsnAt = (nowMs: number): string => `1/${nowMs.toString(16).toUpperCase()}`;
