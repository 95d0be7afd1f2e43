/** Measures one system in a lab of its own, and prints each round as a line of JSON. */
import { appendFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { enterLab } from "../../test/lab/enter.js";
import { seconds } from "../busy/result.js";
import { note, runBenchmark } from "../lib/run.js";
import { withLogs } from "../lib/step-logs.js";
import { disturbances, failures } from "./faults.js";
import type { Options } from "./options.js";
import { misses, type Round, type SystemName } from "./result.js";
import { RoundRunner } from "./round.js";
import { startSystem } from "./systems.js";

export interface Job {
  readonly name: SystemName;
  readonly directory: string;
  readonly options: Options;
}

const { name, directory, options } = JSON.parse(process.argv[2] ?? "") as Job;

function progress(text: string): void {
  note(`[${process.uptime().toFixed(0)} s] ${name}: ${text}`);
}

function step<T>(label: string, run: () => Promise<T>, hasMissed = (_: T) => false): Promise<T> {
  return withLogs(directory, `build/hiccups/${name}-${label}`, run, (result) => options.keep || hasMissed(result));
}

async function main(): Promise<number> {
  enterLab();
  progress("starting");
  mkdirSync(directory, { mode: 0o700 });
  const system = await step("start", () => startSystem(name, { directory, bindir: options.bindir }));
  const log = (line: string) => appendFileSync(join(directory, "clients.log"), `${new Date().toISOString()} ${line}\n`);
  const runner = new RoundRunner(system, log);
  const faults = [...disturbances, ...failures.filter(({ hasNoDelay }) => !hasNoDelay || system.removeDelay)];
  for (let number = 1; number <= options.rounds; number++) {
    for (const fault of faults.filter((one) => options.only.includes(one.name))) {
      const measure = async () => {
        const outcome = await ("run" in fault ? runner.disturb(fault) : runner.fail(fault));
        const round: Round = { system: name, fault: fault.name, ...outcome };
        console.log(JSON.stringify(round));
        const missed = misses(round);
        progress(`${fault.name}, round ${number}: ${[seconds(round.ms), ...missed].join("; MISSED: ")}`);
        return missed;
      };
      await step(`${fault.name}-${number}`, measure, (missed) => missed.length > 0);
    }
  }
  return 0;
}

runBenchmark(name, main);
