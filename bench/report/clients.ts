/** The section of the performance page that shows bench/clients.sh. */
import type { Gaps, Measured } from "../clients/result.js";
import type { Machine } from "../lib/machine.js";
import { describeRun, type Kept, table } from "./parts.js";

export interface ClientsResult extends Measured {
  readonly leaseMs: number;
  readonly rounds: number;
  readonly scale: number;
  readonly clients: number;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export function clientsSection(kept: Kept<ClientsResult>): string {
  const { result } = kept;
  const runs = result.pgbench.map((run) =>
    [run.mode, run.switchovers, run.transactions, run.clientErrors, `${run.pauseMs.median.toFixed(0)} ms`].map(String),
  );
  const streams = result.streams
    ? `Over ${result.streams.failovers} failovers in quorum mode, a subscriber missed ${result.streams.subscriber.missed} and \`pg_recvlogical\` ${result.streams.recvlogical.missed} of ${result.streams.acknowledged} acknowledged rows.\n\n`
    : "";
  return `## Switchovers and change streams

Plain pgbench through PgBouncer, with 16 clients at 200 transactions per second and \`fsync\` on:

${table([["Mode", "Switchovers", "Transactions", "Errors", "Median pause"], ...runs])}

The median switchover gap with 1 GB of shared buffers, idle and under ${result.clients} saturating pgbench clients at scale ${result.scale}.
One additional client measures it; the pgbench clients do not reconnect. The bare servers are a pair, and the others have three nodes.

${medians(result.profiles)}

${streams}${describeRun(kept)}`;
}

function medians(gaps: Gaps): string {
  const rows = Object.entries(gaps);
  return table([
    ["", ...Object.keys(rows[0]?.[1] ?? {})],
    ...rows.map(([name, row]) => [name, ...Object.values(row).map(({ median }) => `${median.toFixed(0)} ms`)]),
  ]);
}
