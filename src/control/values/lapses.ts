/** A lease has lapsed if it has timed out but can still be renewed. Clients only wait, so frequent lapses are easy to miss. */

import { type Finding, warning } from "./findings.js";

/** Counted by the server since its start (extension/base/lapse_stats.c). */
export interface Lapses {
  readonly count: number;
  /** Includes a lapse that is still going on. */
  readonly totalMs: number;
  /** At most 32. */
  readonly inLastHour: number;
}

const frequentPerHour = 10;

/** The text omits the count, because every change in it would be gossiped as news. */
export function checkLapses(lapses: Lapses | undefined): Finding[] {
  if (lapses === undefined || lapses.inLastHour < frequentPerHour) return [];
  const problem = `the lease lapsed at least ${frequentPerHour} times in the last hour, which interrupted writes each time`;
  const fix = "Look for packet loss and for paused or overloaded hosts, or raise pg_replica.failover_timeout_ms.";
  return [warning("lapses", "lease", problem, fix)];
}

/**
 * A stall of four fifths of the lease can outlast a renewal. Only the agent's processor time counts, because work that takes this
 * long will do so again. A paused or overloaded host shows in the lapses.
 */
export function checkAgentBlocks(worstBlockMs: number, leaseMs: number): Finding[] {
  if (worstBlockMs <= leaseMs / 2) return [];
  const problem = `the agent's own work recently stalled it for more than half the lease of ${leaseMs} ms, which can interrupt writes`;
  const fix = 'Raise pg_replica.failover_timeout_ms, and report this as a bug with the output of "pg_replica report".';
  return [warning("lapses", "agent", problem, fix)];
}

/** A wait of zero is a deliberate choice. */
export function checkLeaseWait({
  leaseWaitMs,
  failoverDelayMs,
}: {
  leaseWaitMs: number;
  failoverDelayMs: number;
}): Finding[] {
  if (leaseWaitMs === 0 || leaseWaitMs >= failoverDelayMs) return [];
  const problem = `pg_replica.lease_wait (${leaseWaitMs} ms) is shorter than pg_replica.failover_delay (${failoverDelayMs} ms), so clients can get errors during a disturbance that causes no failover`;
  return [warning("lapses", "pg_replica.lease_wait", problem, "Raise pg_replica.lease_wait to at least the delay.")];
}
