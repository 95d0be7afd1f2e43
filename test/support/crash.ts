// Crashes of a primary's server on a healthy host. Its agent hands the WAL that only it has to the standbys.

import { appendFile, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { signal } from "../signal.js";
import { ask, names, type PrimaryStatus, standbysBehind, standing } from "./checks.js";

const deadlineMs = 60_000;
let tables = 0;

export interface Scene {
  readonly before: PrimaryStatus;
  readonly old: DemoNode;
  readonly standbys: readonly string[];
  /** Stopped, so that no standby gets any more WAL. */
  readonly senders: readonly number[];
  readonly table: string;
}

/** @param beforeStop runs when every standby has the table */
export async function stopStreaming(cluster: DemoCluster, beforeStop?: () => Promise<void>): Promise<Scene> {
  const before = await standing(cluster);
  const table = `crash_${++tables}`;
  await ask(cluster, before.primary, `CREATE TABLE ${table} (id int) WITH (autovacuum_enabled = off)`);
  await waitFor("the standbys to have the table", async () => (await standbysBehind(cluster)) === "", deadlineMs);
  await beforeStop?.();
  const rows = await ask<{ pid: number }>(cluster, before.primary, "SELECT pid FROM pg_stat_replication");
  for (const { pid } of rows) signal(pid, "SIGSTOP");
  const standbys = names(cluster).filter((name) => name !== before.primary);
  return { before, old: cluster.node(before.primary), standbys, senders: rows.map(({ pid }) => pid), table };
}

export async function commitUnreplicated(cluster: DemoCluster): Promise<Scene> {
  const scene = await stopStreaming(cluster);
  await ask(cluster, scene.old.name, `INSERT INTO ${scene.table} VALUES (1)`);
  return scene;
}

export function killSenders({ senders }: Scene): void {
  for (const pid of senders) signal(pid, "SIGKILL");
}

export async function nextPrimary(
  cluster: DemoCluster,
  before: PrimaryStatus,
  among = names(cluster),
): Promise<PrimaryStatus> {
  const isNew = async () => {
    const now = await standing(cluster, among);
    return now.token !== before.token && now;
  };
  return waitFor(`a token after ${before.token}`, isNew, deadlineMs);
}

/** Makes every node fail to write handed WAL, so that a failover has to wait for a crashed server. Returns the repair. */
export async function blockHandover(cluster: DemoCluster): Promise<() => Promise<unknown>> {
  const paths = cluster.nodes.map(({ pgdata }) => join(pgdata, "pg_replica", "handed-wal.new"));
  for (const path of paths) await mkdir(path, { recursive: true });
  return () => Promise.all(paths.map((path) => rm(path, { recursive: true, force: true })));
}

/** Crashes a server that cannot start again. Returns the repair. */
export async function crashForGood(
  scene: Scene,
  crash: (scene: Scene) => unknown = killSenders,
): Promise<() => Promise<void>> {
  const repair = await preventStart(scene.old);
  await crash(scene);
  return repair;
}

/** Makes the next start of the server fail. Returns the repair. */
export async function preventStart({ pgdata }: DemoNode): Promise<() => Promise<void>> {
  const path = join(pgdata, "pg_hba.conf");
  const rules = await readFile(path);
  await appendFile(path, "not a rule\n");
  return () => writeFile(path, rules);
}

/** Kills the postmaster once the standbys have every commit, so that one of them takes over. No client may be writing. */
export async function crashWhenReplicated(cluster: DemoCluster, primary: string): Promise<void> {
  await waitFor("the standbys to have all WAL", async () => (await standbysBehind(cluster)) || true, 60_000);
  cluster.node(primary).killPostmaster();
}
