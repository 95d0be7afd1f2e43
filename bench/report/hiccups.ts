/** The section of docs/reference/performance.md about short disturbances and lost hosts. */
import { failureTable, type HiccupsResult, summaryTable } from "../hiccups/result.js";
import { describeRun, type Kept, table } from "./parts.js";

export function hiccupsSection(kept: Kept<HiccupsResult>): string {
  const { rounds, patroni } = kept.result;
  const reads = rounds.some(({ readMs }) => readMs !== undefined)
    ? "\nThe longest read counts from the query to its answer. It includes the time for which the primary could not be reached at all."
    : "";
  return `## Short disturbances

The disturbances last up to 5 s: paused nodes, network outages, packet loss, forgotten connections, and a stalled or killed agent.
Three nodes have their default timeouts and a light load, with a write transaction open throughout. The clients have no timeouts. Those of
pg_replica connect directly, and through the primary and pooled addresses of a proxy on their own host.
${patroni === null ? "" : `Those of Patroni ${patroni.replace(/^patroni /, "")}, which replicates asynchronously, connect directly.`}

${table(summaryTable(rounds))}

A cell of times has the median and the worst round. They count from the end of the disturbance until the route's last client writes again.
If a firewall drops its state, the nodes must reconnect. That fault has no end, so its time counts from 5 s after it began. \`bench/results/hiccups.json\` has every round.${reads}

When the primary really fails, the time counts from the fault to the new primary's first commit:

${table(failureTable(rounds))}

${describeRun(kept)}`;
}
