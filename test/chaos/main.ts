/**
 * Random overlapping faults on a real cluster under load, round after round:
 *   npm run chaos -- --rounds 200 --seed 1 --nodes 5 --json
 * After each round the cluster must recover unaided and pass the checks in docs/contributing/testing.md. The first failure ends
 * the run and keeps the data directories.
 */

import assert from "node:assert/strict";
import { Random } from "../../simulation/engine/random.js";
import { describeError } from "../../src/control/errors.js";
import {
  expectIdentical,
  expectOneWriterAtATime,
  expectStreaming,
  names,
  standing,
} from "../integration/cluster/checks.js";
import { Load } from "../integration/cluster/load.js";
import { enterLab, isInLab, labProblem } from "../lab/enter.js";
import { preferSecondSite } from "../lab/sites.js";
import { describeAccidents, planAccidents } from "./accident-plan.js";
import { inflictAccidents } from "./accident-round.js";
import { ConfigChanges } from "./config-changes.js";
import { inflict } from "./faults.js";
import { type ChaosOptions, readOptions, usage } from "./options.js";
import { describePlan, needsLab, planRound } from "./plan.js";
import { expectKept, type Lapse, lossAllowed } from "./promise.js";
import { type Stage, setStage } from "./stage.js";
import { longestGapMs, type Times, Totals } from "./totals.js";
import { Workloads } from "./workloads.js";

async function runRound(stage: Stage, options: ChaosOptions, random: Random, totals: Totals): Promise<string> {
  const { cluster } = stage;
  await cluster.waitForHealthy(options.healMs);
  const before = await standing(cluster);
  const load = await Load.start(cluster);
  const workloads = await Workloads.start(cluster, String(totals.rounds + 1));
  const changes = new ConfigChanges(cluster);
  try {
    const { overMs, modeChanged } = await disturb(stage, options, random, totals, load);
    // A later change would repair a node that had failed to catch up by itself.
    void changes.stop();
    await cluster.waitForHealthy(options.healMs);
    const recoveryMs = performance.now() - overMs;
    if (modeChanged) await stage.mode.restore();
    await load.waitForClient(performance.now());
    await Promise.all([load.stop(), workloads.stop(), changes.stop()]);
    await judge(load, workloads, stage.mode.lapses, totals);
    await changes.expectConverged(options.healMs);
    totals.configChanges += changes.acknowledged.length;
    const times = timesOf(load, overMs, recoveryMs);
    totals.addTimes(times);
    assert(
      times.resumeMs <= options.resumeMs,
      `nothing was acknowledged for ${times.resumeMs.toFixed()} ms after the last fault`,
    );
    const after = await standing(cluster);
    totals.promotions += after.timeline - before.timeline;
    const { outageMs, resumeMs } = times;
    return (
      `${before.primary} -> ${after.primary}, ${outageMs.toFixed()} ms without an acknowledgement; after the last fault ` +
      `writes went on in ${resumeMs.toFixed()} ms, all was healthy in ${recoveryMs.toFixed()} ms`
    );
  } finally {
    await Promise.all([load.stop(), workloads.stop(), changes.stop()]);
    await totals.fullCopies.collect(cluster.nodes, totals.rounds + 1);
  }
}

/** Plans and inflicts the faults of one round. Accidents and failures alternate if both are selected. */
async function disturb(
  stage: Stage,
  options: ChaosOptions,
  random: Random,
  totals: Totals,
  load: Load,
): Promise<{ overMs: number; modeChanged: boolean }> {
  const faults = options.only.filter((name) => stage.lab !== null || !needsLab(name));
  const accidents = options.accidents.filter((name) => stage.lab !== null || !needsLab(name));
  assert(faults.length + accidents.length > 0, "all selected faults need network namespaces");
  if (accidents.length > 0 && (faults.length === 0 || totals.rounds % 2 === 0)) {
    const plan = planAccidents(random, accidents, options.faults, totals.faults);
    for (const name of [...plan.accidents, plan.crash]) totals.addFault(name);
    console.error(`round ${totals.rounds + 1}: ${describeAccidents(plan)}`);
    return { overMs: await inflictAccidents(stage, plan, load, options), modeChanged: false };
  }
  const plans = planRound(random, {
    nodes: names(stage.cluster),
    primary: (await standing(stage.cluster)).primary,
    count: options.faults,
    faults,
    smallDisks: new Set(stage.lab?.disks.keys()),
  });
  for (const { fault } of plans) totals.addFault(fault);
  console.error(`round ${totals.rounds + 1}: ${describePlan(plans)}`);
  await inflict(stage, plans);
  return { overMs: performance.now(), modeChanged: plans.some(({ fault }) => fault === "modeChanges") };
}

/** The outage is measured by an outside client, and includes its search for the new primary. */
function timesOf({ client, acknowledged }: Load, overMs: number, recoveryMs: number): Times {
  const resumedMs = Math.min(...acknowledged.map(({ ackedMs }) => ackedMs).filter((atMs) => atMs >= overMs));
  const outageMs = longestGapMs(client.acknowledged.map(({ ackedMs }) => ackedMs));
  return { outageMs, resumeMs: resumedMs - overMs, recoveryMs };
}

async function judge(load: Load, workloads: Workloads, lapses: readonly Lapse[], totals: Totals): Promise<void> {
  await expectStreaming(load.cluster);
  const ids = await expectIdentical(load.cluster, load.table);
  const acknowledged = [...load.acknowledged, ...workloads.acknowledged];
  totals.acknowledged += acknowledged.length;
  const mayLose = lossAllowed(acknowledged, lapses);
  totals.indeterminate += load.indeterminate.length + workloads.indeterminate.length;
  await Promise.resolve()
    .then(() => expectOneWriterAtATime(acknowledged))
    .catch((error: unknown) => totals.count("overlaps", error));
  await Promise.resolve()
    .then(async () => {
      const { acknowledged, indeterminate } = load;
      for (const outcome of [{ acknowledged, indeterminate, there: ids }, ...(await workloads.outcomes())]) {
        expectKept(outcome, mayLose);
      }
    })
    .catch((error: unknown) => totals.count("lost", error));
  await workloads.expectConsistent(mayLose).catch((error: unknown) => totals.count("anomalies", error));
}

/** Re-executes this program inside namespaces if they are available. */
function chooseNetwork({ network }: ChaosOptions): void {
  if (network === "loopback" || isInLab()) return;
  const problem = labProblem();
  if (problem === null) enterLab();
  else if (network === "namespaces") throw new Error(`--network namespaces: ${problem}`);
  else console.error(`without the faults that need namespaces: ${problem}`);
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  if (options === null) {
    console.log(usage);
    return 0;
  }
  chooseNetwork(options);
  const stage = await setStage(options);
  const totals = new Totals();
  const failure = await play(stage, options, totals).then(
    () => null,
    (error: unknown) => (error instanceof assert.AssertionError ? error.message : describeError(error)),
  );
  if (failure === null) await stage.destroy();
  else {
    console.error(`round ${totals.rounds + 1} of seed ${options.seed} failed: ${failure}`);
    console.error(`the servers' folder is ${stage.directory}`);
    await stage.keep().catch((error: unknown) => console.error(`could not save all files: ${describeError(error)}`));
  }
  report(options, totals, failure);
  return failure === null ? 0 : 1;
}

async function play(stage: Stage, options: ChaosOptions, totals: Totals): Promise<void> {
  const random = new Random(options.seed, 0);
  const untilMs = options.minutes === null ? Number.POSITIVE_INFINITY : performance.now() + options.minutes * 60_000;
  await stage.cluster.start();
  // From here on every row counts that was acknowledged in quorum mode.
  await stage.mode.settle();
  if (options.sites && options.mode === "quorum") await preferSecondSite(stage.cluster);
  while (totals.rounds < options.rounds && performance.now() < untilMs) {
    const held = await runRound(stage, options, random, totals);
    totals.rounds++;
    console.error(`  held: ${held}, ${totals.acknowledged} transactions acknowledged so far`);
  }
}

function report(
  { seed, names: nodes, mode, leaseMs, json }: ChaosOptions,
  totals: Totals,
  failure: string | null,
): void {
  const result = { ...totals.result, seed, nodes: nodes.length, mode, leaseMs, namespaces: isInLab(), failure };
  if (json) console.log(JSON.stringify(result));
  else {
    console.log(
      `${result.rounds} rounds on ${result.nodes} nodes in ${mode} mode, ${result.promotions} promotions, ` +
        `${result.acknowledged} transactions acknowledged: ${result.lost} lost, ${result.overlaps} overlaps, ` +
        `${result.anomalies} anomalies, ${result.fullCopies} full copies, ${result.configChanges} configuration changes; ` +
        `longest time without an acknowledgement ${result.longestOutageMs} ms`,
    );
    for (const { round, node, cause } of result.fullCopyCauses) {
      console.log(`full copy on node ${node} in round ${round}: ${cause}`);
    }
  }
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`chaos: ${describeError(error)}`);
    process.exit(2);
  },
);
