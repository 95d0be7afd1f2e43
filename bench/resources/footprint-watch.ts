/** Watches the processes of a cluster for a while. */
import { setTimeout as delay } from "node:timers/promises";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import type { PatroniCluster } from "../failover/patroni-cluster.js";
import { percentile, round } from "../lib/statistics.js";
import type { ByRole, NodeCost, PartCost, PatroniCost } from "./footprint-result.js";
import { childrenCpuMs, isAgent, type Memory, memoryOf, ownCpuMs, serverProcesses, sleeps } from "./processes.js";

const sum = (values: readonly number[]) => values.reduce((total, one) => total + one, 0);

function combine(readings: readonly Memory[], how: (values: number[]) => number): Memory {
  const of = (name: keyof Memory) => how(readings.map((reading) => reading[name]));
  return { rssBytes: of("rssBytes"), pssBytes: of("pssBytes"), privateDirtyBytes: of("privateDirtyBytes") };
}

/** The CPU time includes that of the children which these processes have waited for, unless `ownOnly`. */
async function watchProcesses(pids: readonly number[], seconds: number, ownOnly = false): Promise<PartCost> {
  const cpuMs = () => sum(pids.map((pid) => ownCpuMs(pid) + (ownOnly ? 0 : childrenCpuMs(pid))));
  const [beganMs, before] = [performance.now(), cpuMs()];
  const readings: Memory[] = [];
  for (let second = 0; second < seconds; second++) {
    await delay(1000);
    readings.push(combine(pids.map(memoryOf), sum));
  }
  return {
    cpuPercent: round((100 * (cpuMs() - before)) / (performance.now() - beganMs), 2),
    memory: combine(readings, (values) => percentile(values, 50)),
  };
}

interface Counts {
  readonly transactions: string;
  readonly wal_records: string;
  readonly sessions: readonly number[];
}

const countsSql = `SELECT
  (SELECT sum(xact_commit + xact_rollback) FROM pg_stat_database) AS transactions,
  (SELECT wal_records FROM pg_stat_wal) AS wal_records,
  ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'pg_replica agent') AS sessions`;

async function watchNode(cluster: DemoCluster, node: DemoNode, seconds: number): Promise<NodeCost> {
  const count = () =>
    withClient(
      serverConfig(cluster, node),
      async (client) => (await client.query<Counts>(countsSql)).rows[0] as Counts,
    );
  // Wait until the first reading's own connection has closed and been counted, before taking the reading that is used.
  await count();
  await delay(500);
  const before = await count();
  const processes = serverProcesses(node.pgdata);
  const titled = (part: string) => processes.filter(({ title }) => title.includes(part)).map(({ pid }) => pid);
  const agentPid = processes.find(isAgent)?.pid;
  const postmaster = node.postmasterPid();
  if (agentPid === undefined || postmaster === null || node.supervisorPid === null)
    throw new Error(`node ${node.name} is not up`);
  const [beganMs, sleepsBefore] = [performance.now(), sleeps(agentPid)];
  const [agent, supervisor, sessions, connections, supervise] = await Promise.all([
    watchProcesses([agentPid], seconds),
    // It has no database and no row in pg_stat_activity.
    watchProcesses(titled("pg_replica supervisor"), seconds),
    watchProcesses([...before.sessions, ...titled("pg_replica control worker")], seconds),
    watchProcesses([postmaster], seconds),
    watchProcesses([node.supervisorPid], seconds, true),
  ]);
  const after = await count();
  const perSecond = (more: number) => round((1000 * more) / (performance.now() - beganMs), 2);
  return {
    parts: { agent, supervisor, sessions, connections: { ...connections, memory: null } },
    supervise,
    wakeupsPerSecond: perSecond(sleeps(agentPid) - sleepsBefore),
    transactionsPerSecond: perSecond(Number(after.transactions) - Number(before.transactions)),
    walRecordsPerSecond: perSecond(Number(after.wal_records) - Number(before.wal_records)),
  };
}

export async function watchCluster(cluster: DemoCluster, seconds: number): Promise<ByRole<NodeCost>> {
  const first = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
  const second = cluster.nodes.find((node) => node !== first) as DemoNode;
  const [primary, standby] = await Promise.all([
    watchNode(cluster, first, seconds),
    watchNode(cluster, second, seconds),
  ]);
  return { primary, standby };
}

export async function watchPatroni(cluster: PatroniCluster, seconds: number): Promise<PatroniCost> {
  const { name } = await cluster.steady();
  const other = cluster.servers.find((server) => server.name !== name)?.name ?? "";
  const watch = (process: string) => watchProcesses([cluster.pidOf(process)], seconds);
  const [primary, standby, etcd] = await Promise.all([watch(name), watch(other), watch("etcd")]);
  return { primary, standby, etcd };
}
