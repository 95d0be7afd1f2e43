/**
 * Measures the CPU time and memory that pg_replica adds to a node: the agent, its supervisor, `supervise` and the work
 * that it gives the server. Covers a primary and a standby with TLS on: idle, polled and under load. A cluster with
 * Patroni and etcd runs at the same time.
 */

import { execFileSync } from "node:child_process";
import { chmod, mkdtemp, rm } from "node:fs/promises";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import Table from "cli-table3";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { findBindir } from "../../src/cli/node/bindir.js";
import { createCluster } from "../../test/harness/cluster.js";
import { SecureFiles } from "../../test/integration/security/tls-files.js";
import { defaultTimes, PatroniCluster, patroniProblem, patroniVersion } from "../failover/patroni-cluster.js";
import { installCommit } from "../lib/baseline.js";
import { machine } from "../lib/machine.js";
import { runBenchmark } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { runTool } from "../throughput/pgbench.js";
import {
  baselineComparison,
  comparison,
  type FootprintResult,
  isHeld,
  limits,
  partNames,
  parts,
  roles,
} from "./footprint-result.js";
import { watchCluster, watchPatroni } from "./footprint-watch.js";
import { poll } from "./polling.js";

const usage = `footprint.sh [--json] [--nodes N] [--seconds N] [--alone] [--beside COMMIT]
  --json     one JSON object as the last line
  --nodes    members of the cluster (default 3)
  --seconds  for which each state is watched (default 60)
  --alone    without Patroni
  --beside   also measure this commit of pg_replica`;

/** How long to wait after a start, until the cluster is idle and the agents have collected their startup garbage. */
const settleMs = 35_000;

interface Subjects {
  readonly own: DemoCluster;
  readonly patroni: PatroniCluster | undefined;
  readonly baseline: { readonly cluster: DemoCluster; readonly commit: string } | undefined;
  readonly files: SecureFiles;
}

async function measure({ own, patroni, baseline, files }: Subjects, seconds: number) {
  for (const cluster of [patroni, baseline?.cluster, own]) await cluster?.start();
  await delay(settleMs);
  const watchAll = () =>
    Promise.all([
      watchCluster(own, seconds),
      patroni && watchPatroni(patroni, seconds),
      baseline && watchCluster(baseline.cluster, seconds),
    ]);
  const [idle, patroniIdle, baselineIdle] = await watchAll();

  const secure = { ca: files.nodes.ca, headers: { authorization: `Bearer ${files.token}` } };
  const stopPolling = poll([
    ...[own, baseline?.cluster]
      .flatMap((cluster) => cluster?.nodes ?? [])
      .map(({ httpPort }) => ({ port: httpPort, ...secure })),
    ...(patroni?.apiPorts ?? []).map((port) => ({ port })),
  ]);
  // The first requests load code and grow the heaps.
  const [polled, patroniPolled, baselinePolled] = await delay(seconds * 500)
    .then(watchAll)
    .finally(stopPolling);
  await Promise.all([baseline?.cluster.stop(), patroni?.stop()]);

  const pgbench = (...args: string[]) => runTool(own, "pgbench", [...args, own.connectionString()]);
  await pgbench("-i", "-q", "-s", "5");
  const [loaded] = await Promise.all([
    delay(1000).then(() => watchCluster(own, seconds)),
    pgbench("-n", "-M", "prepared", "-c", "2", "-T", String(seconds + 5)),
  ]);
  return {
    idle,
    polled,
    loaded,
    baseline: baselineIdle &&
      baselinePolled &&
      baseline && { commit: baseline.commit, idle: baselineIdle, polled: baselinePolled },
    patroni: patroniIdle && patroniPolled && { version: patroniVersion(), idle: patroniIdle, polled: patroniPolled },
  };
}

function show(result: FootprintResult): void {
  const style = { head: [], border: [], compact: true };
  for (const state of ["idle", "loaded"] as const) {
    const lines = new Table({ head: [state, "CPU", "RSS", "PSS", "private dirty"], style });
    for (const role of roles) {
      const node = result[state][role];
      for (const part of parts) {
        const { cpuPercent, memory } = node.parts[part];
        const sizes = memory === null ? ["", "", ""] : Object.values(memory).map((bytes) => megabytes(bytes as number));
        lines.push([`${role}: ${partNames[part]}`, `${cpuPercent} %`, ...sizes]);
      }
      const rates = `${node.wakeupsPerSecond} wakeups, ${node.transactionsPerSecond} transactions, ${node.walRecordsPerSecond} WAL records a second`;
      lines.push([{ colSpan: 5, content: `${role}: ${rates}` }]);
    }
    console.log(lines.toString());
  }
  for (const [head, ...rows] of [comparison(result), baselineComparison(result)]) {
    if (head === undefined) continue;
    const lines = new Table({ head, style });
    lines.push(...rows);
    console.log(lines.toString());
  }
}

function megabytes(bytes: number): string {
  return `${round(bytes / 1024 / 1024)} MB`;
}

function readOptions() {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      nodes: { type: "string", default: "3" },
      seconds: { type: "string", default: "60" },
      alone: { type: "boolean", default: false },
      beside: { type: "string" },
      bindir: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  const [nodes, seconds] = [Number(values.nodes), Number(values.seconds)];
  if (!(Number.isInteger(nodes) && nodes >= 2 && nodes <= 9)) throw new Error("--nodes takes a number from 2 to 9");
  if (!(Number.isInteger(seconds) && seconds >= 1)) throw new Error("--seconds takes a number from 1");
  return { ...values, nodes, seconds };
}

async function main(): Promise<number> {
  const { help, json, nodes, seconds, alone, beside, ...given } = readOptions();
  if (help) {
    console.log(usage);
    return 0;
  }
  const hasPatroni = !alone && patroniProblem() === null;
  if (!alone && !hasPatroni) console.error("Patroni is left out, because patroni or etcd is not in PATH.");
  const bindir = findBindir(given.bindir);
  const output = (program: string, ...args: string[]) => execFileSync(program, args, { encoding: "utf8" }).trim();
  const bundle = join(output(join(bindir, "pg_config"), "--sharedir"), "pg_replica/pg_replica.mjs");
  const loadBefore = loadavg().map((one) => round(one, 2));
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-bench-"));
  await chmod(directory, 0o711);
  const names = Array.from({ length: nodes }, (_, index) => String.fromCharCode(97 + index));
  const files = new SecureFiles(names);
  const clusterOn = (name: string, build = { bindir, bundle }) =>
    createCluster({
      ...files.options(),
      directory: join(directory, name),
      bindir: build.bindir,
      names,
      program: [process.execPath, "--jitless", build.bundle],
      settings: { ...files.options().settings, "pg_replica.node_path": process.execPath },
    });
  const subjects: Subjects = {
    files,
    own: await clusterOn("c"),
    baseline:
      beside === undefined
        ? undefined
        : { commit: beside, cluster: await clusterOn("b", await installCommit(beside, directory)) },
    patroni: hasPatroni
      ? await PatroniCluster.prepare({ directory: join(directory, "p"), bindir, times: defaultTimes, settings: {} })
      : undefined,
  };
  try {
    const costs = await measure(subjects, seconds);
    const held = isHeld(costs);
    const result = { nodes, seconds, limits, held, ...costs, machine: machine(bindir), loadBefore };
    show(result);
    if (json) console.log(JSON.stringify(result));
    return held ? 0 : 1;
  } finally {
    await Promise.all([subjects.own.destroy(), subjects.baseline?.cluster.destroy(), subjects.patroni?.stop()]);
    files.close();
    await rm(directory, { recursive: true, force: true });
  }
}

runBenchmark("footprint", main);
