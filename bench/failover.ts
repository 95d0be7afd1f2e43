/**
 * How long a multi-host client can not write when its primary fails or is switched over, beside what bare PostgreSQL
 * needs on the same machine in the same run.
 */
import { loadavg } from "node:os";
import { describeError } from "../src/cli/errors.js";
import { measureFullDisk } from "./failover-disk.js";
import { type FailoverOptions, readOptions } from "./failover-options.js";
import { compareWithPatroni } from "./failover-patroni.js";
import { evaluate, isHeld } from "./failover-result.js";
import { measure } from "./failover-run.js";
import { show } from "./failover-show.js";
import { compareSizes } from "./failover-sizes.js";
import { sweep } from "./failover-sweep.js";
import { round } from "./statistics.js";
import { stealPercentSoFar } from "./steal.js";

async function runOnce(options: FailoverOptions): Promise<number> {
  const summaries = new Map([...(await measureFullDisk(options)), ...(await measure(options, options))]);
  const result = evaluate(options, summaries);
  show(result);
  const load = loadavg().map((one) => round(one, 2));
  if (options.json) console.log(JSON.stringify({ ...result, load, stealPercent: stealPercentSoFar() }));
  return isHeld(result) ? 0 : 1;
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  if (options.sweep) return sweep(options);
  if (options.sizes) return compareSizes(options);
  if (!options.withPatroni) return runOnce(options);
  await compareWithPatroni(options);
  return 0;
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`failover: ${describeError(error)}`);
    process.exit(2);
  },
);
