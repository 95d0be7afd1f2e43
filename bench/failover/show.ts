/** Prints the results as a table. */
import Table from "cli-table3";
import { summarize } from "../lib/statistics.js";
import { type FailoverResult, type Floor, type Kind, kindNames } from "./result.js";

export function show(result: FailoverResult): void {
  console.log(`${result.nodes} nodes, failover_timeout_ms = ${result.failoverTimeoutMs}`);
  const lines = new Table({ head: ["", "median ms", "min", "max", "budget ms", ""], style: { head: [], border: [] } });
  const floors: Readonly<Record<string, Floor | null>> = result.floors;
  for (const [kind, values] of Object.entries(result.values)) {
    const { median, min, max } = summarize(values);
    const floor = floors[kind] ?? null;
    const verdict = floor === null ? ["", ""] : [floor.limitMs.toFixed(0), floor.held ? "met" : "MISSED"];
    lines.push([kindNames[kind as Kind], median.toFixed(0), min.toFixed(0), max.toFixed(0), ...verdict]);
  }
  console.log(lines.toString());
}
