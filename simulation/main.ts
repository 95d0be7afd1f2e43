/** Runs the recorded seeds and then new schedules on all cores. Stops at the first violation and prints how to replay it. */
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { Worker } from "node:worker_threads";
import { Marks } from "./engine/marks.js";
import { integer, runProgram, UsageError } from "./runner/arguments.js";
import { failing, gitCommit, replay, replayOptions, replayUsage } from "./runner/report.js";
import { type Stack, stacks } from "./runner/stacks.js";
import type { Progress, Schedule, WorkOrder } from "./runner/worker.js";

interface Totals {
  schedules: number;
  simulatedMs: number;
  events: number;
  violations: number;
}

const usage = `usage: npm run sim -- [options]
  --schedules N   schedules to run (default 1000; with --minutes: as many as fit)
  --minutes N     run for N minutes instead
  --seed S        first seed (default 1); schedule i has seed S + i
  --nodes LIST    nodes of a cluster, 1 to 9 (default 3); of a list like 3,5,7 the seed takes one, 6 : 3 : 1
  --stack NAME    what runs on top of Raft: ${stacks.join(", ")} (default agent)
  --workers N     threads (default: all cores)
  --no-recorded   skip the seeds of simulation/seeds.txt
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
      workers: { type: "string", default: String(availableParallelism()) },
      "no-recorded": { type: "boolean", default: false },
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
    seed: integer("--seed", values.seed, 0),
    nodes: values.nodes.split(",").map((size) => integer("--nodes", size, 1, 9)),
    stack: stackNamed(values.stack),
    workers: integer("--workers", values.workers, 1, 256),
    recorded: !values["no-recorded"],
    replay: values.replay || values.keep !== undefined || values.set !== undefined,
  };
}

function stackNamed(name: string): Stack {
  const stack = stacks.find((known) => known === name);
  if (stack !== undefined) return stack;
  throw new UsageError(`--stack must be one of ${stacks.join(", ")}, not "${name}"`);
}

/** Lines of "seed nodes [stack] # why", "raft" when no stack is named; the file lies in the sources, beside this program's. */
function recordedSeeds(): Schedule[] {
  const path = fileURLToPath(new URL("../../simulation/seeds.txt", import.meta.url));
  const lines = readFileSync(path, "utf8").split("\n");
  const seeds: Schedule[] = [];
  for (const [at, line] of lines.entries()) {
    const text = line.replace(/#.*/, "").trim();
    if (text === "") continue;
    const match = /^(\d+)\s+(\d+)(?:\s+(\w+))?$/.exec(text);
    if (match === null) throw new Error(`${path}:${at + 1}: expected "seed nodes [stack]", found "${text}"`);
    seeds.push({ seed: Number(match[1]), nodes: Number(match[2]), stack: stackNamed(match[3] ?? "raft") });
  }
  return seeds;
}

function runWorker(order: WorkOrder, totals: Totals, marks: Marks): Promise<Schedule | null> {
  return new Promise((resolve, reject) => {
    let failed: Schedule | null = null;
    // Schedules create much short-lived garbage. The default young generation costs a quarter of the speed.
    const resourceLimits = { maxYoungGenerationSizeMb: 128 };
    const worker = new Worker(new URL("./runner/worker.js", import.meta.url), { workerData: order, resourceLimits });
    worker.on("message", (progress: Progress) => {
      totals.schedules += progress.schedules;
      totals.simulatedMs += progress.simulatedMs;
      totals.events += progress.events;
      marks.add(progress.marks);
      if (progress.failed === null) return;
      totals.violations++;
      failed = progress.failed;
      // The others may stop as well: one failure is enough to look at.
      Atomics.store(new Int32Array(order.stop), 0, 1);
    });
    worker.on("error", reject);
    worker.on("exit", () => resolve(failed));
  });
}

async function main(): Promise<boolean> {
  const options = fromCommandLine();
  if (options.replay || options.shrink)
    return replay(failing(options.seed, options.nodes[0] ?? 3, options.stack), options);
  const totals: Totals = { schedules: 0, simulatedMs: 0, events: 0, violations: 0 };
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
      stop,
    };
  });
  const progress = setInterval(() => {
    const minutes = Math.round((performance.now() - startedMs) / 60_000);
    console.error(
      `${minutes} min: ${totals.schedules} schedules, ${totals.events} events, ${totals.violations} violations`,
    );
  }, 60_000);
  const failures = await Promise.all(orders.map((order) => runWorker(order, totals, marks)));
  clearInterval(progress);
  const seconds = (performance.now() - startedMs) / 1000;
  const failed = failures.find((failure) => failure !== null) ?? null;
  if (failed !== null) await replay(failing(failed.seed, failed.nodes, failed.stack), {});
  const unseenMarks = marks.unseen();
  const { user, system } = process.cpuUsage();
  const perSchedule = (total: number) => Number((total / totals.schedules).toPrecision(3));
  const summary = {
    schedules: totals.schedules,
    nodes: options.nodes,
    stack: options.stack,
    commit: gitCommit(),
    simulatedSeconds: Math.round(totals.simulatedMs / 1000),
    seconds: Math.round(seconds * 10) / 10,
    events: totals.events,
    eventsPerSecond: Math.round(totals.events / seconds),
    schedulesPerSecond: Math.round((10 * totals.schedules) / seconds) / 10,
    timesRealTime: Math.round(totals.simulatedMs / 1000 / seconds),
    cpuSecondsPerSchedule: perSchedule((user + system) / 1e6),
    promotionsPerSchedule: perSchedule(marks.get("promoted")),
    shareWithFailover: perSchedule(marks.get("scheduleWithFailover")),
    violations: totals.violations,
    failedSeed: failed?.seed ?? null,
    unseenMarks,
    marks,
  };
  if (options.json) console.log(JSON.stringify(summary));
  else {
    console.log(
      `${summary.schedules} schedules of ${options.nodes.join(" or ")} nodes, ${summary.simulatedSeconds} simulated seconds in ` +
        `${summary.seconds} s (${summary.eventsPerSecond} events/s): ${summary.violations} violations`,
    );
    console.log(`per schedule: ${summary.promotionsPerSchedule} promotions, ${summary.cpuSecondsPerSchedule} s of CPU`);
    if (unseenMarks.length > 0) console.log(`never happened: ${unseenMarks.join(", ")}`);
  }
  return failed === null;
}

await runProgram(usage, main);
