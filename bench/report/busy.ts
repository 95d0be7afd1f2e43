/** The section of docs/reference/performance.md about failovers under load. */
import {
  type BusyResult,
  figureTable,
  medianOutage,
  type Row,
  roundsOf,
  rowNames,
  seconds,
  systemNames,
  systems,
} from "../busy/result.js";
import { describeRun, type Kept, table } from "./parts.js";
import { barPlot } from "./plot.js";

const routeNames = {
  proxy: "the primary address of a proxy on its own host",
  pooled: "the pooled address of a proxy on its own host",
  direct: "no proxy",
} as const;

const plotted: readonly Row[] = ["crash", "switchover", "host"];

export function busySection(kept: Kept<BusyResult>, plots: Map<string, string>): string {
  const { result } = kept;
  const { scale, clients, route, leaseMs, patroni } = result;
  const title = "Median write outage under load, s";
  const bars = plotted.flatMap((row) =>
    systems.flatMap((system) => {
      const rounds = roundsOf(result, system, row);
      if (rounds.length === 0) return [];
      const ms = medianOutage(rounds);
      return [{ label: `${rowNames[row]}: ${systemNames[system]}`, value: ms / 1000, text: seconds(ms) }];
    }),
  );
  plots.set("failover-busy.svg", barPlot(title, bars));
  const wal = result.rounds.filter(({ row }) => row === "wal").map(({ walMb }) => walMb);
  return `## Failover under load

The write outage of three nodes under ${clients} pgbench clients at scale ${scale}, with \`fsync\` on. pg_replica has its default
settings, including the lease of ${leaseMs / 1000} s, and its client goes through ${routeNames[route]}.
"Bare" is an asynchronous standby, promoted at the moment of the fault.${patroni === null ? "" : ` Patroni ${patroni.replace(/^patroni /, "")} is in synchronous mode, and has its shortest timeouts (\`ttl\` 20).`}
The clients of the baselines need no proxy, because they are told of the fault. No system uses TLS.

![${title}](../images/failover-busy.svg)

${table(figureTable(result))}

"All nodes back" is the median time from the fault until both standbys stream.${wal.length === 0 ? "" : ` "Long after a checkpoint" means at least ${Math.min(...wal)} MB of WAL.`}

In a switchover, about a third of the outage passes while PostgreSQL ends the clients' backends. pg_replica's new primary then waits until a standby
has followed it, whereas Patroni's acknowledges its first commits alone. A lost host is replaced only after the lease and
[\`failover_delay\`](failure-modes.md#short-disturbances), which together take 7 s. A former primary that has unsent WAL is started, stopped, rewound and started again.

${describeRun(kept)}`;
}
