/** Runs the same client and faults against a Patroni cluster, with two sets of timeouts. */
import { loadavg } from "node:os";
import { join } from "node:path";
import Table from "cli-table3";
import { prepareTable } from "../../src/cli/demo/cluster-writer.js";
import { machine } from "../lib/machine.js";
import { Parts } from "../lib/resume.js";
import { inDirectory, note, unlessStopped } from "../lib/run.js";
import { percentile, round } from "../lib/statistics.js";
import type { FailoverOptions } from "./options.js";
import { PatroniCluster, patroniProblem, patroniVersion } from "./patroni-cluster.js";
import { type Comparison, comparedCauses, type ManagerRun, type PatroniTimes, speeds } from "./patroni-result.js";
import { clientDeadlineMs, evaluate, kindNames } from "./result.js";
import { hostKilled, postmasterKilled, type Scene, switchedOver, table } from "./rounds.js";
import { measure, serverSettings } from "./run.js";

type ComparedCause = (typeof comparedCauses)[number];

export async function compareWithPatroni(options: FailoverOptions): Promise<void> {
  const problem = patroniProblem();
  if (problem !== null) throw new Error(problem);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const parts = new Parts<ManagerRun>("build/failover-patroni.json", options);
  const causes = comparedCauses.filter((cause) => options.causes.includes(cause));
  const part = (name: string, run: () => Promise<ManagerRun>) =>
    parts.get(JSON.stringify([name, causes, options.rounds, options.failoverTimeoutMs]), run);
  const runs = [await part("pg_replica", () => runReplica({ ...options, causes }))];
  for (const { name, times } of speeds) runs.push(await part(name, () => runPatroni(name, times, causes, options)));
  show(runs);
  const { rounds, bindir } = options;
  const told: Comparison = { rounds, patroni: patroniVersion(), runs, machine: machine(bindir), loadBefore };
  if (options.json) console.log(JSON.stringify(told));
  parts.forget();
}

async function runReplica(options: FailoverOptions): Promise<ManagerRun> {
  const { values } = evaluate(options, await measure(options, options));
  return { name: "pg_replica", settings: `failover_timeout_ms ${options.failoverTimeoutMs}`, values };
}

function runPatroni(
  name: string,
  times: PatroniTimes,
  causes: readonly ComparedCause[],
  { keep, bindir, rounds }: FailoverOptions,
): Promise<ManagerRun> {
  return inDirectory(keep, async (directory) => {
    const cluster = await PatroniCluster.prepare({
      ...{ directory: join(directory, "p"), bindir, times },
      settings: serverSettings,
    });
    const run = async () => {
      note(`creating a cluster of three nodes: ${name}`);
      await cluster.start();
      await prepareTable(cluster.config((await cluster.steady()).name), table);
      return runRounds(cluster, causes, rounds);
    };
    try {
      const settings = Object.entries(times).map((setting) => setting.join(" "));
      return { name, settings: settings.join(", "), values: await unlessStopped(run()) };
    } finally {
      await cluster.stop();
    }
  });
}

async function runRounds(
  subject: PatroniCluster,
  causes: readonly ComparedCause[],
  rounds: number,
): Promise<ManagerRun["values"]> {
  const scene: Scene = { subject, clientDeadlineMs: clientDeadlineMs(Number.POSITIVE_INFINITY) };
  const runs = { postmaster: postmasterKilled, host: hostKilled, switchover: switchedOver };
  const values: Partial<Record<ComparedCause, number[]>> = {};
  for (let number = 1; number <= rounds; number++) {
    for (const cause of causes) {
      const took = round(await runs[cause](scene));
      values[cause] = [...(values[cause] ?? []), took];
      note(`round ${number} of ${rounds}: ${kindNames[cause]}: ${took.toFixed(0)} ms`);
    }
  }
  return values;
}

function show(runs: readonly ManagerRun[]): void {
  const head = ["median ms", ...runs.map(({ name, settings }) => `${name}\n${settings}`)];
  const lines = new Table({ head, style: { head: [], border: [] } });
  for (const cause of comparedCauses) {
    const medians = runs
      .map(({ values }) => values[cause])
      .map((list) => (list ? percentile(list, 50).toFixed(0) : ""));
    lines.push([kindNames[cause], ...medians]);
  }
  console.log(lines.toString());
}
