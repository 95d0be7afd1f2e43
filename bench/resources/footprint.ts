/**
 * Measures the CPU time and memory that pg_replica adds to a node: the agent, its supervisor and the work that it gives
 * the server. Covers a primary and a standby, idle and under load.
 */

import { chmod, mkdtemp, rm } from "node:fs/promises";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import Table from "cli-table3";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { findBindir } from "../../src/cli/node/bindir.js";
import { describeError } from "../../src/control/errors.js";
import { createCluster } from "../../test/harness/cluster.js";
import { machine } from "../lib/machine.js";
import { round } from "../lib/statistics.js";
import { runTool } from "../throughput/pgbench.js";
import {
  type Costs,
  isHeld,
  limits,
  type NodeCost,
  type Part,
  type PartCost,
  partNames,
  parts,
  type Role,
} from "./footprint-result.js";
import { childrenCpuMs, isAgent, type Memory, memoryOf, ownCpuMs, serverProcesses, sleeps } from "./processes.js";

const usage = `footprint.sh [--json] [--nodes N] [--seconds N]
  --json     one JSON object as the last line
  --nodes    members of the cluster (default 3)
  --seconds  for which each state is watched (default 30)`;

/**
 * How long to wait after a start, until V8 has compiled the hot code and the cluster is idle. This also covers V8's one
 * collection of startup garbage after 8 to 20 s, which costs as much CPU time as 20 s of idling.
 */
const settleMs = 30_000;

interface Reading {
  readonly atMs: number;
  readonly agent: number;
  readonly cpuMs: Readonly<Record<Part, number>>;
  readonly memory: Readonly<Record<Part, Memory | null>>;
  readonly sleeps: number;
  readonly transactions: number;
  readonly walRecords: number;
}

interface CountsRow {
  readonly transactions: string;
  readonly wal_records: string;
  readonly sessions: readonly number[];
}

const countsSql = `SELECT
  (SELECT sum(xact_commit + xact_rollback) FROM pg_stat_database) AS transactions,
  (SELECT wal_records FROM pg_stat_wal) AS wal_records,
  ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'pg_replica agent') AS sessions`;

async function read(cluster: DemoCluster, node: DemoNode): Promise<Reading> {
  const counts = await withClient(serverConfig(cluster, node), async (client) => {
    const { rows } = await client.query<CountsRow>(countsSql);
    return rows[0] as CountsRow;
  });
  const processes = serverProcesses(node.pgdata);
  const agent = processes.find(isAgent)?.pid;
  // It has no database and no row in pg_stat_activity.
  const supervisor = processes.find(({ title }) => title.includes("pg_replica supervisor"))?.pid;
  const postmaster = node.postmasterPid();
  if (agent === undefined || supervisor === undefined || postmaster === null)
    throw new Error(`node ${node.name} is not up`);
  const others = processes.filter(({ title }) => title.includes("pg_replica control worker"));
  const sessions = [...counts.sessions, ...others.map(({ pid }) => pid)];
  const of = (pids: readonly number[]) => pids.reduce((sum, pid) => sum + ownCpuMs(pid), 0);
  return {
    atMs: performance.now(),
    agent,
    cpuMs: {
      agent: of([agent]),
      supervisor: of([supervisor]),
      sessions: of(sessions),
      connections: of([postmaster]) + childrenCpuMs(postmaster),
    },
    memory: {
      agent: memoryOf(agent),
      supervisor: memoryOf(supervisor),
      sessions: sessions.map(memoryOf).reduce(sumOfMemory, { rssBytes: 0, pssBytes: 0, privateDirtyBytes: 0 }),
      connections: null,
    },
    sleeps: sleeps(agent),
    transactions: Number(counts.transactions),
    walRecords: Number(counts.wal_records),
  };
}

function sumOfMemory(a: Memory, b: Memory): Memory {
  return {
    rssBytes: a.rssBytes + b.rssBytes,
    pssBytes: a.pssBytes + b.pssBytes,
    privateDirtyBytes: a.privateDirtyBytes + b.privateDirtyBytes,
  };
}

function costBetween(before: Reading, after: Reading): NodeCost {
  const seconds = (after.atMs - before.atMs) / 1000;
  if (before.agent !== after.agent) throw new Error("an agent restarted during the measurement");
  const perSecond = (a: number, b: number) => round((b - a) / seconds, 2);
  const cost = (part: Part): PartCost => ({
    cpuPercent: round((after.cpuMs[part] - before.cpuMs[part]) / seconds / 10, 2),
    memory: after.memory[part],
  });
  return {
    parts: {
      agent: cost("agent"),
      supervisor: cost("supervisor"),
      sessions: cost("sessions"),
      connections: cost("connections"),
    },
    wakeupsPerSecond: perSecond(before.sleeps, after.sleeps),
    transactionsPerSecond: perSecond(before.transactions, after.transactions),
    walRecordsPerSecond: perSecond(before.walRecords, after.walRecords),
  };
}

async function watch(cluster: DemoCluster, seconds: number): Promise<Readonly<Record<Role, NodeCost>>> {
  const primary = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
  const standby = cluster.nodes.find((node) => node !== primary) as DemoNode;
  // Wait until the first reading's own connection has closed and been counted, before taking the reading that is used.
  await Promise.all([read(cluster, primary), read(cluster, standby)]);
  await delay(500);
  const before = [await read(cluster, primary), await read(cluster, standby)] as const;
  await delay(seconds * 1000);
  return {
    primary: costBetween(before[0], await read(cluster, primary)),
    standby: costBetween(before[1], await read(cluster, standby)),
  };
}

async function measure(cluster: DemoCluster, seconds: number): Promise<Costs> {
  await cluster.start();
  await delay(settleMs);
  const idle = await watch(cluster, seconds);
  const pgbench = (...args: string[]) => runTool(cluster, "pgbench", [...args, cluster.connectionString()]);
  await pgbench("-i", "-q", "-s", "5");
  const load = pgbench("-n", "-M", "prepared", "-c", "2", "-T", String(seconds + 10));
  await delay(1000);
  const loaded = await watch(cluster, seconds);
  await load;
  return { idle, loaded };
}

function show(costs: Costs): void {
  for (const state of ["idle", "loaded"] as const) {
    const head = [state, "CPU", "RSS", "PSS", "private dirty"];
    const lines = new Table({ head, style: { head: [], border: [] } });
    for (const role of ["primary", "standby"] as const) {
      const node = costs[state][role];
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
}

function megabytes(bytes: number): string {
  return `${round(bytes / 1024 / 1024)} MB`;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      nodes: { type: "string", default: "3" },
      seconds: { type: "string", default: "30" },
      bindir: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    return 0;
  }
  const [nodes, seconds] = [Number(values.nodes), Number(values.seconds)];
  if (!(Number.isInteger(nodes) && nodes >= 2 && nodes <= 9)) throw new Error("--nodes takes a number from 2 to 9");
  if (!(Number.isInteger(seconds) && seconds >= 1)) throw new Error("--seconds takes a number from 1");
  const bindir = findBindir(values.bindir);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-bench-"));
  await chmod(directory, 0o711);
  const names = Array.from({ length: nodes }, (_, index) => String.fromCharCode(97 + index));
  const cluster = await createCluster({ directory: join(directory, "c"), bindir, names });
  try {
    const costs = await measure(cluster, seconds);
    show(costs);
    const held = isHeld(costs);
    if (values.json)
      console.log(JSON.stringify({ nodes, seconds, limits, held, ...costs, machine: machine(bindir), loadBefore }));
    return held ? 0 : 1;
  } finally {
    await cluster.destroy();
    await rm(directory, { recursive: true, force: true });
  }
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`footprint: ${describeError(error)}`);
    process.exit(2);
  },
);
