/**
 * Random overlapping faults on a real cluster under load, round after round:
 *   npm run chaos -- --rounds 200 --seed 1 --nodes 5 --json
 * After each round the cluster must recover unaided and pass the checks in docs/contributing/testing.md. The first failure ends
 * the run and keeps the data directories. With --doctor, the rounds are those of doctor/round.ts.
 */

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { Random } from "../../simulation/engine/random.js";
import { describeError } from "../../src/control/errors.js";
import { type LocalProxy, startLocalProxy } from "../clients/local-proxy.js";
import { lastLogLines } from "../harness/logs.js";
import { enterLab, isInLab, labProblem } from "../lab/enter.js";
import { failingDeviceProblem } from "../lab/failing-disk.js";
import { preferSecondSite } from "../lab/sites.js";
import { expectIdentical, expectOneWriterAtATime, expectStreaming, names, standing } from "../support/checks.js";
import { Load } from "../support/load.js";
import { describeAccidents, planAccidents } from "./accident-plan.js";
import { inflictAccidents } from "./accident-round.js";
import { expectRestorable, startBackups } from "./backups.js";
import { userTables } from "./checks/tables.js";
import { compareDuringFaults, expectComparedEqual } from "./comparison.js";
import { ConfigChanges } from "./config-changes.js";
import { Counter } from "./counter.js";
import { playDoctorRounds } from "./doctor/round.js";
import { dropDoubtfulDatabases, waitForHealthyDespiteDoubts } from "./doubtful-databases.js";
import { expectEqualCatalogs, expectEqualRows } from "./equal-tables.js";
import { inflict } from "./faults.js";
import { type ChaosOptions, readOptions, slowdownOf, usage, withoutDeviceFaults } from "./options.js";
import { describePlan, type FaultName, familyOf, needsLab, planRound } from "./plan.js";
import { inflictOutage } from "./power.js";
import { describeOutage, planOutage } from "./power-plan.js";
import { expectKept, lapsesUnder, lossAllowed } from "./promise.js";
import { changedTables, schemaStatements } from "./schema-changes.js";
import { makeHeavy, type Stage, setStage } from "./stage.js";
import { inflictStreamFault } from "./streams/faults.js";
import { amountsTo, planStreamFault } from "./streams/plan.js";
import { longestGapMs, type Times, Totals } from "./totals.js";
import { Workloads } from "./workloads.js";

const roundsPerComparison = 4;

async function runRound(
  stage: Stage,
  proxy: LocalProxy,
  options: ChaosOptions,
  random: Random,
  totals: Totals,
): Promise<string> {
  const { cluster, databases, uncommitted } = stage;
  const startMs = performance.now();
  await cluster.waitForHealthy(
    options.healMs,
    stage.hosts.map(({ name }) => name),
  );
  const before = await standing(cluster);
  uncommitted?.start(before.primary);
  const load = await Load.start(cluster, options.pauseMs);
  const workloads = await Workloads.start(cluster, proxy.config, String(totals.rounds + 1), options.pauseMs);
  const counter =
    options.mode === "quorum" ? await Counter.start(cluster, String(totals.rounds + 1), options.pauseMs) : null;
  const changes = new ConfigChanges(cluster, slowdownOf(options));
  const stopClients = () =>
    Promise.all([
      load.stop(),
      workloads.stop(),
      counter?.stop(),
      changes.stop(),
      databases?.stop(),
      uncommitted?.stop(),
    ]);
  const compares = databases !== null && totals.rounds % (roundsPerComparison * slowdownOf(options)) === 1;
  const differences = compares ? compareDuringFaults(cluster, before.primary) : [];
  const waitForClients = async () => {
    const sinceMs = performance.now();
    await load.waitForClient(sinceMs);
    await workloads.waitForProxied(sinceMs);
  };
  try {
    const { overMs, modeChanged, inflicted } = await disturb(stage, options, random, totals, waitForClients);
    // A later change would repair a node that had failed to catch up by itself.
    void changes.stop();
    totals.excuse(await waitForHealthyDespiteDoubts(cluster, options.healMs));
    const recoveryMs = performance.now() - overMs;
    if (modeChanged) await stage.mode.restore();
    await Promise.all([waitForClients(), databases?.waitForProgress()]);
    await stopClients();
    const reported = await differences;
    await expectStreaming(cluster);
    // This comes first, because whatever reads the rows on the primary can repair them on the standbys.
    await uncommitted?.expectUndone().catch((error: unknown) => totals.count("anomalies", error));
    const doubtful = await dropDoubtfulDatabases(cluster);
    if (doubtful.size > 0) totals.excuse(["postgresReplaysWrongly"]);
    await judge(stage, load, workloads, totals, inflicted);
    totals.excuse(
      (await counter
        ?.expectLinearizable(stage.mode.lapses)
        .catch((error: unknown) => totals.count("anomalies", error))) ?? [],
    );
    const alarms = reported.filter(({ database }) => !doubtful.has(database));
    assert.deepEqual(alarms, [], "pg_replica compare has raised a false alarm");
    await changes.expectConverged(options.healMs);
    totals.configChanges += changes.acknowledged.length;
    totals.schemaChanges += workloads.schemaChanges;
    totals.orderedReads += counter?.reads.length ?? 0;
    totals.terminatedCommits += counter?.terminated.size ?? 0;
    totals.abandonedRequests += counter?.abandoned ?? 0;
    totals.proxiedCommits += workloads.proxiedCommits;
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
      `writes went on in ${resumeMs.toFixed()} ms, all was healthy in ${recoveryMs.toFixed()} ms; ` +
      `the round took ${(performance.now() - startMs).toFixed()} ms`
    );
  } finally {
    await stopClients();
    await totals.fullCopies.collect(cluster.nodes, totals.rounds + 1);
  }
}

/** Plans and inflicts the faults of one round. */
async function disturb(
  stage: Stage,
  options: ChaosOptions,
  random: Random,
  totals: Totals,
  waitForClients: () => Promise<void>,
): Promise<{ overMs: number; modeChanged: boolean; inflicted?: readonly FaultName[] }> {
  const faults = options.only.filter((name) => stage.lab !== null || !needsLab(name));
  const accidents = options.accidents.filter((name) => stage.lab !== null || !needsLab(name));
  const { cluster, streams, databases } = stage;
  const round = totals.rounds + 1;
  if (stage.crashSeries !== null) {
    console.error(`round ${round}: a series of crashes`);
    totals.crashes.expect("kill", names(cluster));
    await stage.crashSeries.inflictRound(random, () => totals.addFault("serverDies"));
    return { overMs: performance.now(), modeChanged: false, inflicted: ["serverDies"] };
  }
  const family = familyOf(totals.rounds, {
    failures: faults.length > 0,
    accidents: accidents.length > 0,
    outages: options.outages.length > 0,
    streams: options.streamFaults.length > 0,
  });
  assert(family !== null, "all selected faults need network namespaces or loop devices");
  const streamFault = family === "streams" ? planStreamFault(random, options.streamFaults, totals.faults) : null;
  await streams?.beginRound(round, streamFault);
  if (streams !== null && streamFault !== null) {
    totals.addFault(streamFault);
    console.error(`round ${round}: ${streamFault}`);
    const inflicted = amountsTo[streamFault];
    if (inflicted.includes("serverDies")) totals.crashes.expect("kill", names(cluster));
    await inflictStreamFault(cluster, streams.archive, streamFault, new Random(options.seed, 100 + round), options);
    return { overMs: performance.now(), modeChanged: false, inflicted };
  }
  if (family === "accidents") {
    const plan = planAccidents(random, accidents, options.faults, totals.faults);
    for (const name of [...plan.accidents, plan.crash]) totals.addFault(name);
    console.error(`round ${round}: ${describeAccidents(plan)}`);
    databases?.start(plan.accidents.some((name) => name === "wanLatency" || name === "strayFiles"));
    const kills = plan.crash === "serverDies" || plan.accidents.includes("unsentWal");
    if (kills) totals.crashes.expect("kill", names(cluster));
    return { overMs: await inflictAccidents(stage, plan, waitForClients, options), modeChanged: false };
  }
  const roles = { nodes: names(cluster), primary: (await standing(cluster)).primary };
  if (family === "outages") {
    const plan = planOutage(
      random,
      options.outages,
      { ...roles, nodes: stage.hosts.map(({ name }) => name) },
      totals.faults,
    );
    totals.addFault(plan.outage);
    console.error(`round ${round}: ${describeOutage(plan)}`);
    databases?.start();
    await inflictOutage(stage, plan);
    return { overMs: performance.now(), modeChanged: false, inflicted: ["powerFails"] };
  }
  const plans = planRound(random, {
    ...roles,
    count: options.faults,
    faults,
    smallDisks: new Set(stage.lab?.disks.keys()),
  });
  for (const { fault, node } of plans) {
    totals.addFault(fault);
    if (fault === "serverDies" || fault === "walLost") totals.crashes.expect("kill", [node]);
    if (fault === "fullDisk" || fault === "walLost") totals.crashes.expect(fault, [node]);
  }
  console.error(`round ${round}: ${describePlan(plans)}`);
  databases?.start(plans.some(({ fault }) => fault === "walLost"));
  await ((stage.rotations ?? stage.generations)?.during(() => inflict(stage, plans)) ?? inflict(stage, plans));
  const inflicted = plans.map(({ fault }) => fault);
  return { overMs: performance.now(), modeChanged: inflicted.includes("modeChanges"), inflicted };
}

/** The outage is measured by an outside client, and includes its search for the new primary. */
function timesOf({ client, acknowledged }: Load, overMs: number, recoveryMs: number): Times {
  const resumedMs = Math.min(...acknowledged.map(({ ackedMs }) => ackedMs).filter((atMs) => atMs >= overMs));
  const outageMs = longestGapMs(client.acknowledged.map(({ ackedMs }) => ackedMs));
  return { outageMs, resumeMs: resumedMs - overMs, recoveryMs };
}

async function judge(
  { mode, streams }: Stage,
  load: Load,
  workloads: Workloads,
  totals: Totals,
  inflicted?: readonly FaultName[],
): Promise<void> {
  await expectStreaming(load.cluster);
  // A later re-clone would hide a difference, and so can any read on the primary. The streams are still writing.
  const [tables, statements] = streams === null ? [userTables, ""] : [changedTables, schemaStatements];
  await expectEqualRows(load.cluster, tables, statements).catch((error: unknown) => totals.count("anomalies", error));
  const ids = await expectIdentical(load.cluster, load.table);
  const acknowledged = [...load.acknowledged, ...workloads.acknowledged];
  totals.acknowledged += acknowledged.length;
  const mayLose = lossAllowed(acknowledged, inflicted ? lapsesUnder(inflicted, mode.lapses) : mode.lapses);
  totals.indeterminate += load.indeterminate.length + workloads.indeterminate.length;
  await Promise.resolve()
    .then(() => expectOneWriterAtATime(acknowledged))
    .catch((error: unknown) => totals.count("overlaps", error));
  await Promise.resolve()
    .then(async () => {
      const { acknowledged, indeterminate } = load;
      for (const outcome of [{ acknowledged, indeterminate, there: ids }, ...(await workloads.outcomes())]) {
        totals.excuse(expectKept(outcome, mayLose, mode.excuse));
      }
    })
    .catch((error: unknown) => totals.count("lost", error));
  totals.excuse(
    await workloads.expectConsistent(mayLose, mode.excuse).catch((error: unknown) => totals.count("anomalies", error)),
  );
  await streams?.endRound(totals.streams, (outcome) => totals.excuse(expectKept(outcome, mayLose, mode.excuse)));
}

/** Re-executes this program inside namespaces if they are available. */
function chooseNetwork({ network, doctor, rotates, crashes, isHeavy }: ChaosOptions): void {
  // The WAL of many timelines would fill the small disks of the lab.
  if (network === null && crashes > 0 && !isHeavy) return;
  if (network === "loopback" || isInLab()) return;
  const problem = labProblem();
  if (problem === null) enterLab();
  else if (doctor !== null) throw new Error(`--doctor: ${problem}`);
  else if (rotates) throw new Error(`--rotate: ${problem}`);
  else if (isHeavy) throw new Error(`--heavy: ${problem}`);
  else if (network === "namespaces") throw new Error(`--network namespaces: ${problem}`);
  else console.error(`without the faults that need namespaces: ${problem}`);
}

/** Leaves out power failures and sick disks where they are impossible. */
function chooseDisks(options: ChaosOptions): ChaosOptions {
  if (!options.hasDevices) return options;
  const problem = isInLab() ? failingDeviceProblem() : "they need network namespaces";
  if (problem === null) return options;
  console.error(`without power failures and sick disks: ${problem}`);
  return withoutDeviceFaults(options);
}

async function main(): Promise<number> {
  const wanted = readOptions(process.argv.slice(2));
  if (wanted === null) {
    console.log(usage);
    return 0;
  }
  chooseNetwork(wanted);
  const options = chooseDisks(wanted);
  const stage = await setStage(options);
  const totals = new Totals();
  const thrown = await play(stage, options, totals).then(
    () => [],
    (error: unknown) => [error instanceof assert.AssertionError ? error.message : describeError(error)],
  );
  await totals.crashes.collect(stage.cluster.nodes);
  // A crash comes first, because it is the likely cause of the rest.
  const stoppedBy = [...totals.crashes.found, ...totals.streams.errors, ...thrown].join("; ");
  const failure = [stoppedBy, ...totals.verdicts.errors].filter((text) => text !== "").join("; ") || null;
  if (failure === null) await stage.destroy();
  else {
    if (stoppedBy !== "") console.error(lastLogLines());
    console.error(
      `${stoppedBy === "" ? "the run" : `round ${totals.rounds + 1}`} of seed ${options.seed} failed: ${failure}`,
    );
    console.error(`the servers' folder is ${stage.directory}`);
    await stage.keep().catch((error: unknown) => console.error(`could not save all files: ${describeError(error)}`));
  }
  report(options, totals, stage, failure);
  return failure === null ? 0 : 1;
}

async function play(stage: Stage, options: ChaosOptions, totals: Totals): Promise<void> {
  const random = new Random(options.seed, 0);
  const untilMs = options.minutes === null ? Number.POSITIVE_INFINITY : performance.now() + options.minutes * 60_000;
  await stage.cluster.start();
  // The demo cluster has added a rule without flushing it.
  for (const { pgdata } of stage.cluster.nodes) appendFileSync(join(pgdata, "pg_hba.conf"), "", { flush: true });
  if (stage.witness !== null) {
    stage.witness.startHost();
    await stage.cluster.waitForHealthy(options.healMs, [stage.witness.name]);
  }
  // From here on every row counts that was acknowledged in quorum mode.
  await stage.mode.settle();
  if (options.sites && options.mode === "quorum") await preferSecondSite(stage.cluster);
  await stage.streams?.start();
  await stage.crashSeries?.start();
  await stage.databases?.prepare();
  await stage.uncommitted?.prepare();
  if (options.isHeavy) makeHeavy(stage);
  if (options.backups) await startBackups(stage.cluster, slowdownOf(options));
  const hasRoundsLeft = () => totals.rounds < options.rounds && performance.now() < untilMs;
  if (options.doctor !== null) return playDoctorRounds(stage, options, options.doctor, totals, hasRoundsLeft);
  const proxy = await startLocalProxy(stage.cluster);
  try {
    while (hasRoundsLeft() && !stage.crashSeries?.isOver) {
      const held = await runRound(stage, proxy, options, random, totals);
      await totals.crashes.collect(stage.cluster.nodes);
      if (totals.crashes.found.length + totals.streams.errors.length > 0) break;
      totals.rounds++;
      console.error(`  held: ${held}, ${totals.acknowledged} transactions acknowledged so far`);
    }
  } finally {
    await proxy.stop();
  }
  await stage.streams?.finish(totals.streams);
  await expectEqualCatalogs(stage.cluster);
  await expectComparedEqual(stage.cluster);
  await stage.crashSeries?.finish();
  if (options.backups) totals.backupJobs = await expectRestorable(stage.cluster, options.healMs);
}

function report(
  { seed, names: nodes, mode, leaseMs, streams, doctor, json }: ChaosOptions,
  totals: Totals,
  { generations, databases, uncommitted }: Stage,
  failure: string | null,
): void {
  const run = { seed, nodes: nodes.length, mode, leaseMs, namespaces: isInLab(), failure };
  if (doctor !== null) {
    const { rounds, acknowledged, crashes, fullCopies, excuses } = totals.result;
    const result = { rounds, ...totals.verdicts.result, acknowledged, crashes, fullCopies, excuses, ...run };
    console.log(json ? JSON.stringify(result) : totals.verdicts.describe());
    return;
  }
  const result = {
    ...totals.result,
    ...(streams && totals.streams.result),
    ...(totals.backupJobs > 0 && { backupJobs: totals.backupJobs }),
    ...(databases && { databaseChanges: databases.done }),
    ...(uncommitted && { uncommittedTransactions: uncommitted.transactions }),
    ...(generations && { operations: generations.result }),
    ...run,
  };
  if (json) console.log(JSON.stringify(result));
  else {
    console.log(
      `${result.rounds} rounds on ${result.nodes} nodes in ${mode} mode, ${result.promotions} promotions, ` +
        `${result.acknowledged} transactions acknowledged: ${result.lost} lost, ${result.overlaps} overlaps, ` +
        `${result.anomalies} anomalies, ${result.crashes} crashes, ${result.fullCopies} full copies, ${result.configChanges} configuration changes; ` +
        `longest time without an acknowledgement ${result.longestOutageMs} ms`,
    );
    const excused = Object.entries(result.excuses).map(([excuse, count]) => `${excuse} ${count} times`);
    console.log(`excuses: ${excused.join(", ") || "none"}`);
    if (streams) console.log(`${result.streamErrors} stream errors, ${result.resynchronizations} resynchronizations`);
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
