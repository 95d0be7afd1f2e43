/** The entry point of `bench/lifecycle.sh`. */

import { loadavg } from "node:os";
import { bindir } from "../../test/harness/installation.js";
import { machine } from "../lib/machine.js";
import { runBenchmark } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { type LifecycleOptions, type Measured, readOptions } from "./options.js";
import { measureRestores } from "./restores.js";
import { measureUpgrades } from "./upgrades.js";

const parts: Readonly<Record<string, (options: LifecycleOptions) => Promise<Measured[]>>> = {
  upgrades: measureUpgrades,
  restores: measureRestores,
};

async function main(): Promise<number> {
  const options = readOptions();
  if (options.only?.some((part) => !(part in parts))) throw new Error(`--only takes ${Object.keys(parts).join(", ")}`);
  const loadBefore = loadavg().map((load) => round(load, 2));
  const results: Record<string, Measured[]> = {};
  for (const [name, measure] of Object.entries(parts))
    results[name] = options.only?.includes(name) === false ? [] : await measure(options);
  const runs = Object.values(results).flat();
  const total = (key: "clientErrors" | "lost") => runs.reduce((sum, run) => sum + run[key], 0);
  const held = runs.every((run) => run.held);
  const result = { ...results, clientErrors: total("clientErrors"), lost: total("lost"), held };
  if (options.json) console.log(JSON.stringify({ ...result, machine: machine(bindir), loadBefore }));
  else console.dir(result, { depth: null });
  return held ? 0 : 1;
}

runBenchmark("lifecycle", main);
