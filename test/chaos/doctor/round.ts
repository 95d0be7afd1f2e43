// Rounds that cause lasting faults, record doctor's verdict, and test it by killing the primary's host.

import { Random } from "../../../simulation/engine/random.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../../harness/wait.js";
import { waitForSecondSite } from "../../lab/sites.js";
import { expectStreaming, names } from "../../support/checks.js";
import { undoAll } from "../accident-round.js";
import { accidents } from "../accidents.js";
import type { ChaosOptions, DoctorOptions } from "../options.js";
import { Sessions } from "../sessions.js";
import type { Lab, Stage } from "../stage.js";
import type { Totals } from "../totals.js";
import { askDoctor } from "./ask-doctor.js";
import { createData, expectDataEverywhere, startLoad } from "./data.js";
import { hostFaults } from "./host-faults.js";
import type { Lasting, LastingFault } from "./lasting.js";
import { type DoctorPlan, type LastingName, planDoctorRound } from "./plan.js";
import { serverFaults } from "./server-faults.js";
import { settle } from "./settle.js";
import { awaitTakeover } from "./takeover.js";
import { describeOutcome, type ReadinessVerdict } from "./verdicts.js";
import { pollMs, Views } from "./views.js";

const lastingFaults: Record<LastingName, LastingFault> = { ...serverFaults, ...accidents, ...hostFaults };

interface Run {
  readonly cluster: DemoCluster;
  readonly lab: Lab;
  readonly options: ChaosOptions;
  readonly doctor: DoctorOptions;
  readonly totals: Totals;
}

export async function playDoctorRounds(
  { cluster, lab }: Stage,
  options: ChaosOptions,
  doctor: DoctorOptions,
  totals: Totals,
  hasRoundsLeft: () => boolean,
): Promise<void> {
  if (lab === null) throw new Error("--doctor needs network namespaces");
  const run = { cluster, lab, options, doctor, totals };
  const random = new Random(options.seed, 0);
  await createData(cluster, lab.volumes);
  await waitUntilWhole(run);
  let kept: readonly number[] = [];
  while (hasRoundsLeft() && (doctor.keepsGoing || totals.verdicts.errors.length === 0)) {
    const plan = planDoctorRound(random, {
      nodes: cluster.nodes.length,
      mostFaults: options.faults,
      allowed: doctor.only,
      used: (fault) => totals.verdicts.roundsWith(fault),
    });
    // The cluster may replace a frozen process with SIGKILL.
    totals.crashes.expect("kill", names(cluster));
    if (plan.faults.some(({ fault }) => fault === "fullDisk")) totals.crashes.expect("fullDisk", names(cluster));
    kept = await playRound(run, plan, kept);
    await totals.fullCopies.collect(cluster.nodes, totals.rounds + 1);
    await totals.crashes.collect(cluster.nodes);
    if (totals.crashes.found.length > 0) break;
    totals.rounds++;
  }
}

/** @param kept the rows that every node has from earlier rounds @returns those that every node has afterwards */
async function playRound(run: Run, plan: DoctorPlan, kept: readonly number[]): Promise<number[]> {
  const { cluster, options, doctor, totals } = run;
  const round = totals.rounds + 1;
  const startMs = performance.now();
  const primary = await cluster.waitForPrimary(names(cluster));
  const byRole = [primary, ...cluster.nodes.filter((node) => node !== primary)];
  const faults = plan.faults.map(({ fault }) => fault);
  console.error(`round ${round} at ${new Date().toISOString()}: ${faults.join(", ")}; ${primary.name} is the primary`);
  const load = await startLoad(cluster, round);
  const required = () => [...kept, ...(options.mode === "quorum" ? load.acknowledged.map(({ id }) => id) : [])];
  const operator = new Sessions(cluster, "chaos operator");
  let caused: readonly Lasting[];
  let views: Views | undefined;
  try {
    caused = await cause(run, plan, byRole, operator);
    views = new Views(cluster, primary);
    const verdict = await diagnose(run, views, caused, byRole[plan.asked] as DemoNode);
    const killed = views.lastPrimary;
    const concurrent = Promise.all(caused.map(({ duringFailover }) => duringFailover?.()));
    await killed.killHost();
    await load.stop();
    const sessions = caused.some(({ blocksClients }) => blocksClients) ? operator : null;
    const limitMs = verdict.ready ? options.resumeMs : doctor.confirmMs;
    const takeover = await awaitTakeover({ cluster, views, killed, sessions, required: required() }, limitMs);
    await concurrent;
    const description = [...caused.map((fault) => fault.description), `${killed.name} is killed`].join("; ");
    const record = { round, faults, description, verdict, takeover };
    totals.verdicts.add(record);
    console.error(`  ${describeOutcome(record)}`);
    killed.startHost();
  } finally {
    views?.stop();
    operator.close();
    await load.stop();
  }
  const overMs = performance.now();
  await undoAll(cluster, caused, options.healMs);
  await waitUntilWhole(run);
  const rows = await expectDataEverywhere(cluster, required());
  const there = new Set(rows);
  if (load.acknowledged.some(({ id }) => !there.has(id))) totals.excuse(["asynchronousMode"]);
  totals.acknowledged += load.acknowledged.length;
  const since = (atMs: number) => (performance.now() - atMs).toFixed();
  console.error(`  whole again after ${since(overMs)} ms; the round took ${since(startMs)} ms`);
  return rows;
}

/** @param byRole the primary, and then the standbys */
async function cause(
  { cluster, lab, options }: Run,
  plan: DoctorPlan,
  byRole: readonly DemoNode[],
  operator: Sessions,
): Promise<Lasting[]> {
  const caused: Lasting[] = [];
  await Promise.all(cluster.nodes.map((node) => operator.open(node)));
  const scene = { cluster, lab, primary: byRole[0] as DemoNode, operator, leaseMs: options.leaseMs, hasStreams: false };
  for (const { fault, node, seed } of plan.faults) {
    const hit = { ...scene, node: byRole[node ?? 0] as DemoNode, random: new Random(seed, 0) };
    const lasting = await lastingFaults[fault](hit);
    console.error(`  ${lasting.description}`);
    caused.push(lasting);
  }
  return caused;
}

/** A verdict is about one primary, so doctor runs again if the cluster has replaced that one meanwhile. */
async function diagnose(
  { cluster, doctor }: Run,
  views: Views,
  caused: readonly Lasting[],
  asked: DemoNode,
): Promise<ReadinessVerdict> {
  const stalls = caused.flatMap(({ stall }) => stall ?? []);
  for (let attempt = 1; ; attempt++) {
    await settle(views, stalls, doctor);
    const primary = views.lastPrimary;
    const answering = views.all.map(({ self }) => self.name);
    const inOrder = answering.toSorted((a, b) => Number(b === asked.name) - Number(a === asked.name));
    const verdict = await askDoctor(cluster, inOrder);
    if (views.lastPrimary === primary || attempt === 3) return verdict;
  }
}

/** In quorum mode, a node that has returned also has to be in the synchronous set again. */
async function waitUntilWhole({ cluster, options }: Run): Promise<void> {
  await expectStreaming(cluster);
  if (options.mode === "async") return;
  if (options.sites) return waitForSecondSite(cluster);
  const isWhole = async () => {
    const { synchronous, syncSet } = await (await cluster.waitForPrimary(names(cluster), 0)).view();
    return (synchronous === "quorum" && syncSet?.members.length === cluster.nodes.length) || JSON.stringify(syncSet);
  };
  await waitFor("every node to be in the synchronous set", isWhole, options.healMs, pollMs);
}
