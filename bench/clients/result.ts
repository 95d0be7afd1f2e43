/** The result of bench/clients.sh and its targets. */
import type { Summary } from "../lib/statistics.js";
import type { ChangeStreamResult } from "./change-streams.js";

export interface PgbenchRun {
  readonly mode: string;
  readonly switchovers: number;
  readonly transactions: number;
  readonly clientErrors: number;
  readonly pauseMs: Summary;
}

/** Gaps in milliseconds, by row and column. */
export type Gaps = Record<string, Record<string, Summary>>;

export interface Measured {
  readonly pgbench: readonly PgbenchRun[];
  /** By manager, `idle` and `busy`. */
  readonly profiles: Gaps;
  readonly streams: ChangeStreamResult | null;
}

export function evaluate({ pgbench, profiles, streams }: Measured) {
  const missed = pgbench.flatMap(({ mode, clientErrors }) =>
    clientErrors > 0 ? [`${clientErrors} client errors in ${mode} mode`] : [],
  );
  if (streams !== null && streams.subscriber.missed + streams.recvlogical.missed > 0)
    missed.push("a change stream missed acknowledged rows");
  const [own, patroni] = [profiles.pg_replica?.busy, profiles.patroni?.busy];
  return {
    switchovers: pgbench.reduce((sum, run) => sum + run.switchovers, 0),
    clientErrors: pgbench.length === 0 ? null : pgbench.reduce((sum, run) => sum + run.clientErrors, 0),
    /** The aim is 0.5. It depends on the storage, so it does not affect the exit code. */
    busyRatioToPatroni: own && patroni ? own.median / patroni.median : null,
    missed,
  };
}
