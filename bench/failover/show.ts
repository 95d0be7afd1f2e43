/** Prints the results as tables. */
import Table from "cli-table3";
import { summarize } from "../lib/statistics.js";
import { type FailoverResult, type Floor, type Kind, kindNames } from "./result.js";
import type { Flatness } from "./sizes-result.js";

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

export function showSizes(points: readonly FailoverResult[], share: number): void {
  console.log(`median ms, each server with ${share} of a processor`);
  const lines = new Table({
    head: ["", ...points.map(({ nodes }) => `${nodes} nodes`), "last / first"],
    style: { head: [], border: [] },
  });
  for (const kind of Object.keys(points[0]?.values ?? {}) as Kind[]) {
    const medians = points.map(({ values }) => summarize(values[kind] ?? []).median);
    lines.push([kindNames[kind], ...medians.map((ms) => ms.toFixed(0)), (medians.at(-1)! / medians[0]!).toFixed(2)]);
  }
  console.log(lines.toString());
}

export function showFlatness(flat: Flatness | null): void {
  if (flat === null) return;
  const verdict = flat.held ? "met" : "MISSED";
  console.log(`postmaster killed, 3 to 9 nodes: medians differ by x ${flat.ratio}, at most ${flat.limit}: ${verdict}`);
}
