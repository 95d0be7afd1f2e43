/** Measures one system in a lab of its own, and prints each round as a line of JSON. */
import { appendFileSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { enterLab } from "../../test/lab/enter.js";
import { seconds } from "../busy/result.js";
import { note, runBenchmark } from "../lib/run.js";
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

/** @returns a function that copies what has been logged since this call */
function markLogs(target: string): () => void {
  const list = () => readdirSync(directory).filter((file) => file.endsWith(".log"));
  const sizes = new Map(list().map((file) => [file, statSync(join(directory, file)).size]));
  return () => {
    mkdirSync(target, { recursive: true });
    for (const file of list()) {
      writeFileSync(join(target, file), readFileSync(join(directory, file)).subarray(sizes.get(file)));
    }
    progress(`the logs are in ${target}`);
  };
}

/** Keeps the logs of a step that throws, or whose result calls for it. */
async function withLogs<T>(step: string, run: () => Promise<T>, shouldKeep = (_: T) => false): Promise<T> {
  const keep = markLogs(join("build/hiccups", `${name}-${step}`));
  const result = await run().catch((error: unknown) => {
    keep();
    throw error;
  });
  if (options.keep || shouldKeep(result)) keep();
  return result;
}

async function main(): Promise<number> {
  enterLab();
  progress("starting");
  mkdirSync(directory, { mode: 0o700 });
  const system = await withLogs("start", () => startSystem(name, directory, options.bindir));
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
      await withLogs(`${fault.name}-${number}`, measure, (missed) => missed.length > 0);
    }
  }
  return 0;
}

runBenchmark(name, main);
