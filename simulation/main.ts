/** Runs the recorded seeds and then new schedules on all cores. Prints how to replay each violation. */

import { randomInt } from "node:crypto";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { Worker } from "node:worker_threads";
import { Marks } from "./engine/marks.js";
import { integer, runProgram, UsageError } from "./runner/arguments.js";
import { recordedSeeds } from "./runner/recorded-seeds.js";
import { failing, failingScenario, gitCommit, replay, replayOptions, replayUsage } from "./runner/report.js";
import type { Failure, Progress, WorkOrder } from "./runner/worker.js";
import { interruptedGenerations } from "./scenarios/generations.js";
import { scenarios } from "./scenarios/index.js";
import { interruptedOperations } from "./scenarios/operations.js";
import { interruptedRotations, interruptedSecurings } from "./scenarios/rotation.js";
import type { Scenario } from "./scenarios/script.js";
import { type Stack, stacks } from "./stacks/options.js";

interface Totals {
  schedules: number;
  simulatedMs: number;
  events: number;
  readonly failures: Failure[];
}

const usage = `usage: npm run sim -- [options]
  --schedules N   schedules to run (default 1000; with --minutes: as many as fit)
  --minutes N     run for N minutes instead
  --seed S        first seed, or "random" (default 1); schedule i has seed S + i
  --nodes LIST    nodes of a cluster, 1 to 9 (default 3); of a list like 3,5,7 the seed takes one, 6 : 3 : 1
  --stack NAME    what runs on top of Raft: ${stacks.join(", ")} (default agent)
  --liveness      leave the faults in place; the same as --stack liveness
  --workers N     threads (default: all cores)
  --keep-going    continue after a violation, and count violations by invariant
  --no-recorded   skip the seeds of simulation/seeds.txt
  --scenario NAME run a script of simulation/scenarios instead
${replayUsage}
  --json          the last line is one JSON object`;

function fromCommandLine() {
  const { values } = parseArgs({
    options: {
      schedules: { type: "string" },
      minutes: { type: "string" },
      seed: { type: "string", default: "1" },
      nodes: { type: "string", default: "3" },
      stack: { type: "string", default: "agent" },
      liveness: { type: "boolean", default: false },
      workers: { type: "string", default: String(availableParallelism()) },
      "keep-going": { type: "boolean", default: false },
      "no-recorded": { type: "boolean", default: false },
      scenario: { type: "string" },
      ...replayOptions,
      json: { type: "boolean", default: false },
    },
  });
  const minutes = values.minutes === undefined ? null : integer("--minutes", values.minutes, 1);
  const schedules = values.schedules ?? (minutes === null ? "1000" : "4294967295");
  return {
    ...values,
    minutes,
    schedules: integer("--schedules", schedules, 1),
    seed: values.seed === "random" ? randomInt(2 ** 32) : integer("--seed", values.seed, 0),
    nodes: values.nodes.split(",").map((size) => integer("--nodes", size, 1, 9)),
    stack: values.liveness ? "liveness" : stackNamed(values.stack),
    workers: integer("--workers", values.workers, 1, 256),
    keepGoing: values["keep-going"],
    recorded: !values["no-recorded"],
    replay: values.replay || values.log || values.keep !== undefined || values.set !== undefined,
  };
}

function stackNamed(name: string): Stack {
  const stack = stacks.find((known) => known === name);
  if (stack !== undefined) return stack;
  throw new UsageError(`--stack must be one of ${stacks.join(", ")}, not "${name}"`);
}

function scenarioNamed(name: string): Scenario {
  const scenario = [
    ...scenarios,
    ...interruptedOperations,
    ...interruptedGenerations,
    ...interruptedRotations,
    ...interruptedSecurings,
  ].find((known) => known.name === name);
  if (scenario !== undefined) return scenario;
  throw new UsageError(`--scenario must be one of ${scenarios.map((known) => known.name).join(", ")}, not "${name}"`);
}

function runWorker(order: WorkOrder, totals: Totals, marks: Marks): Promise<void> {
  return new Promise((resolve, reject) => {
    // Schedules create much short-lived garbage. The default young generation costs a quarter of the speed.
    const resourceLimits = { maxYoungGenerationSizeMb: 128 };
    const worker = new Worker(new URL("./runner/worker.js", import.meta.url), { workerData: order, resourceLimits });
    worker.on("message", (progress: Progress) => {
      totals.schedules += progress.schedules;
      totals.simulatedMs += progress.simulatedMs;
      totals.events += progress.events;
      marks.add(progress.marks);
      if (progress.failed === null) return;
      const { seed, nodes, stack, code, message } = progress.failed;
      totals.failures.push(progress.failed);
      console.error(`${code}: ${message.split("\n")[0]}\n  ${failing(seed, nodes, stack).command} --nodes ${nodes}`);
    });
    worker.on("error", reject);
    worker.on("exit", () => resolve());
  });
}

function countByInvariant(failures: readonly Failure[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { code } of failures) counts[code] = (counts[code] ?? 0) + 1;
  return counts;
}

async function main(): Promise<boolean> {
  const options = fromCommandLine();
  if (options.scenario !== undefined)
    return replay(failingScenario(scenarioNamed(options.scenario), options.seed), options);
  if (options.replay || options.shrink)
    return replay(failing(options.seed, options.nodes[0] ?? 3, options.stack), options);
  const totals: Totals = { schedules: 0, simulatedMs: 0, events: 0, failures: [] };
  const { failures } = totals;
  const commit = gitCommit();
  console.error(`first seed ${options.seed}`);
  const marks = new Marks();
  const stop = new SharedArrayBuffer(4);
  const startedMs = performance.now();
  const untilMs = options.minutes === null ? null : Date.now() + options.minutes * 60_000;
  const recorded = options.recorded ? recordedSeeds().filter(({ stack }) => stack === options.stack) : [];
  const orders = Array.from({ length: options.workers }, (_, i): WorkOrder => {
    return {
      recorded: recorded.filter((_seed, at) => at % options.workers === i),
      firstSeed: options.seed,
      schedules: options.schedules,
      nodes: options.nodes,
      stack: options.stack,
      worker: i,
      workers: options.workers,
      untilMs,
      keepGoing: options.keepGoing,
      stop,
    };
  });
  const progress = setInterval(() => {
    const minutes = Math.round((performance.now() - startedMs) / 60_000);
    console.error(
      `${minutes} min: ${totals.schedules} schedules, ${totals.events} events, ${failures.length} violations`,
    );
  }, 60_000);
  await Promise.all(orders.map((order) => runWorker(order, totals, marks)));
  clearInterval(progress);
  const seconds = (performance.now() - startedMs) / 1000;
  const failed = failures[0] ?? null;
  if (failed !== null && !options.keepGoing) await replay(failing(failed.seed, failed.nodes, failed.stack), {});
  const unseenMarks = marks.unseen();
  const { user, system } = process.cpuUsage();
  const perSchedule = (total: number) => Number((total / totals.schedules).toPrecision(3));
  const summary = {
    schedules: totals.schedules,
    nodes: options.nodes,
    stack: options.stack,
    firstSeed: options.seed,
    commit,
    simulatedSeconds: Math.round(totals.simulatedMs / 1000),
    seconds: Math.round(seconds * 10) / 10,
    events: totals.events,
    eventsPerSecond: Math.round(totals.events / seconds),
    schedulesPerSecond: Math.round((10 * totals.schedules) / seconds) / 10,
    timesRealTime: Math.round(totals.simulatedMs / 1000 / seconds),
    cpuSecondsPerSchedule: perSchedule((user + system) / 1e6),
    promotionsPerSchedule: perSchedule(marks.get("promoted")),
    shareWithFailover: perSchedule(marks.get("scheduleWithFailover")),
    violations: failures.length,
    violationsByInvariant: countByInvariant(failures),
    failedSeed: failed?.seed ?? null,
    failures: failures.map(({ seed, nodes, code }) => ({ seed, nodes, invariant: code })),
    unseenMarks,
    marks,
  };
  if (options.json) console.log(JSON.stringify(summary));
  else {
    console.log(
      `${summary.schedules} schedules of ${options.nodes.join(" or ")} nodes from seed ${options.seed}, ` +
        `${summary.simulatedSeconds} simulated seconds in ${summary.seconds} s (${summary.eventsPerSecond} events/s): ` +
        `${summary.violations} violations`,
    );
    for (const [code, count] of Object.entries(summary.violationsByInvariant)) console.log(`  ${count} ${code}`);
    console.log(`per schedule: ${summary.promotionsPerSchedule} promotions, ${summary.cpuSecondsPerSchedule} s of CPU`);
    if (unseenMarks.length > 0) console.log(`never happened: ${unseenMarks.join(", ")}`);
  }
  return failed === null;
}

await runProgram(usage, main);
