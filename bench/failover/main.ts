/**
 * Measures the write outage of a multi-host client in a failover or switchover, compared with bare PostgreSQL in the
 * same run.
 */

import { loadavg } from "node:os";
import { runBenchmark } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { stealPercentSoFar } from "../lib/steal.js";
import { measureFullDisk } from "./disk.js";
import { readOptions } from "./options.js";
import { evaluate, isHeld } from "./result.js";
import { measure } from "./run.js";
import { show } from "./show.js";

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const summaries = new Map([...(await measureFullDisk(options)), ...(await measure(options, options))]);
  const result = evaluate(options, summaries);
  show(result);
  const load = loadavg().map((one) => round(one, 2));
  if (options.json) console.log(JSON.stringify({ ...result, load, stealPercent: stealPercentSoFar() }));
  return isHeld(result) ? 0 : 1;
}

runBenchmark("failover", main);
