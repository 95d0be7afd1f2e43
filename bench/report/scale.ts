/** The section of docs/reference/performance.md about large databases. */
import { type ScaleResult, tablesOf } from "../scale/result.js";
import { describeRun, type Kept, table } from "./parts.js";

export function scaleSection(kept: Kept<ScaleResult>): string {
  const { result } = kept;
  const { rounds, clients, sizes } = result;
  const databases = sizes.map(({ size }) => size.databases).join(" and ");
  const load = clients === 0 ? "" : ` While the old primary returns, ${clients} pgbench clients run on the new one.`;
  // The last column has the budgets, which are for contributors.
  const tables = tablesOf(sizes).map((rows) => table(rows.map((cells) => cells.slice(0, -1))));
  return `## Large databases

Three nodes beside PostgreSQL's own tools, with ${databases} databases, half of them in a tablespace. The failover times are medians of ${rounds} rounds,
with their range. The old primary's return is compared with crash recovery, \`pg_rewind\` and a start, and adding a node with \`pg_basebackup\` alone.${load}

${tables.join("\n\n")}

A failover's write gap includes the time that the agents take to agree, and a rejoin or a new node includes the starts of the server and the agent.
That cost is fixed, so it matters most at the smaller size. \`doctor\` lists the directory of every database.

${describeRun(kept)}`;
}
