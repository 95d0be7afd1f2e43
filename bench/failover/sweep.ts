/** The same rounds on clusters of several sizes and timeouts, one after the other. */
import { loadavg } from "node:os";
import { machine } from "../lib/machine.js";
import { Parts } from "../lib/resume.js";
import { note } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import type { FailoverOptions } from "./options.js";
import { evaluate, type FailoverResult } from "./result.js";
import { measure } from "./run.js";
import { show, showFlatness } from "./show.js";
import { evaluateSweep, type MeasuredSweep, points } from "./sweep-result.js";

/** @returns the exit code */
export async function sweep(options: FailoverOptions): Promise<number> {
  const loadBefore = loadavg().map((one) => round(one, 2));
  if (options.causes.includes("disk")) note("the full disk is left out: --cause disk measures it, without --sweep");
  const parts = new Parts<FailoverResult>("build/failover-sweep.json", options);
  const results: FailoverResult[] = [];
  for (const [index, point] of points.entries()) {
    const conditions = { ...options, ...point };
    const name = JSON.stringify([point, options.rounds, options.causes, options.quorum]);
    results.push(await parts.get(name, async () => evaluate(conditions, await measure(conditions, options))));
    note(`${index + 1} of ${points.length} clusters are measured`);
  }
  const result = evaluateSweep(results);
  results.forEach(show);
  showFlatness(result.flat);
  const told: MeasuredSweep = { ...result, machine: machine(options.bindir), loadBefore };
  if (options.json) console.log(JSON.stringify(told));
  parts.forget();
  return result.held ? 0 : 1;
}
