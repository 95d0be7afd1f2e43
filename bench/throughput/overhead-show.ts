/** Prints the throughput comparison with stock PostgreSQL as a table. */
import Table from "cli-table3";
import { round } from "../lib/statistics.js";
import { isBiased, type KindResult } from "./overhead-result.js";

export function showRatios<Kind extends string>(
  results: ReadonlyMap<Kind, KindResult>,
  names: Readonly<Record<Kind, string>>,
  floor: number,
): void {
  const head = [
    "",
    "stock tps",
    "pg_replica tps",
    "median ratio",
    "95 %",
    "quartiles",
    "stock's own",
    "agents' part",
    "CPU time",
    "",
  ];
  const lines = new Table({ head, style: { head: [], border: [] } });
  for (const [kind, one] of results) {
    const missed = isBiased(one) ? "NOT SHOWN: the sides are not alike" : `BELOW ${floor}`;
    const verdict = one.held ? `at least ${floor}` : missed;
    lines.push([
      names[kind],
      one.stockTps,
      one.managedTps,
      one.medianRatio,
      one.interval.join(" to "),
      `${one.lowerQuartile} to ${one.upperQuartile}`,
      `${round(100 * one.stockSpread)} %`,
      `${one.upkeepPercent} %`,
      `x ${one.cpuRatio} (${one.cpuInterval.join(" to ")})`,
      verdict,
    ]);
  }
  console.log(lines.toString());
}
