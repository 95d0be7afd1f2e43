/** The section of docs/reference/performance.md about large databases. */
import { type ScaleResult, tablesOf } from "../scale/result.js";
import { describeMachine, type Kept, table } from "./parts.js";

export function scaleSection({ command, measuredOn, result }: Kept<ScaleResult>): string {
  const { rounds, clients, sizes } = result;
  const databases = sizes.map(({ size }) => size.databases).join(" and ");
  const load = clients === 0 ? "" : ` While the old primary returns, ${clients} pgbench clients run on the new one.`;
  return `## Large databases

Three nodes beside PostgreSQL's own tools, with ${databases} databases, half of them in a tablespace. The failover times are medians of ${rounds} rounds.
The old primary's return is compared with crash recovery, \`pg_rewind\` and a start, and adding a node with \`pg_basebackup\` alone.${load}

${tablesOf(sizes).map(table).join("\n\n")}

\`${command}\`, ${measuredOn}; ${describeMachine(result)}`;
}
