// Changes the settings of running servers.

import { constants, readFileSync } from "node:fs";
import { appendFile, open } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import type { ViewWithFacts } from "../../src/control/diagnosis/rehearsal.js";
import type { Gossip } from "../../src/control/peers/gossip.js";
import { titleOf } from "../../src/postgres/os/processes.js";
import { childPids } from "../harness/server.js";
import { waitFor } from "../harness/wait.js";
import { signal } from "../signal.js";
import { ask } from "./checks.js";

/**
 * Appends to postgresql.conf, and resolves when each server and its agent have reloaded. What follows from a setting, such as
 * gossip or a change of the synchronous set, needs a wait of its own. The nodes must be running; see `configureAll`.
 */
export async function configure(
  cluster: DemoCluster,
  nodes: readonly string[],
  settings: Readonly<Record<string, string>>,
): Promise<void> {
  for (const name of nodes) {
    await appendFile(join(cluster.node(name).pgdata, "postgresql.conf"), linesOf(settings), { flush: true });
    await reload(cluster, name);
  }
}

/**
 * Compares no values, so it also returns for a setting that is invalid or needs a restart. A syntax error or an unknown name
 * makes PostgreSQL discard the whole reload, and this times out.
 */
async function reload(cluster: DemoCluster, name: string): Promise<void> {
  const node = cluster.node(name);
  const [signaled] = await ask<{ at: string }>(cluster, name, "SELECT now()::text AS at, pg_reload_conf()");
  await waitFor(`${name} to reload its configuration`, async () => {
    // A new session has the postmaster's settings. The postmaster signals its other children before it starts one.
    const loaded = await ask(cluster, name, `SELECT WHERE pg_conf_load_time() >= '${signaled?.at}'`);
    if (loaded.length === 0) return "the server has not loaded the files";
    const worker = childPids(node.postmasterPid() ?? 0).find((pid) => titleOf(pid).includes("pg_replica supervisor"));
    if (worker === undefined) return true;
    if (!hasHandledSignals(worker)) return "the supervisor has not passed the settings on";
    // The settings are in the agent's socket before this request is made, so the agent reads them first.
    await node.view();
    return true;
  });
}

/** A signal wakes a process at once, so one that sleeps again with no signal pending has acted on it. */
function hasHandledSignals(pid: number): boolean {
  const status = readFileSync(`/proc/${pid}/status`, "utf8");
  return /^State:\s+S/m.test(status) && /^ShdPnd:\s+0+$/m.test(status);
}

/** Until every node knows the tags of `node` as `wanted`. */
export async function tag(cluster: DemoCluster, node: string, tags: string, wanted: object): Promise<void> {
  await configure(cluster, [node], { "pg_replica.tags": tags });
  await waitFor(
    `every node to know that the tags of ${node} are "${tags}"`,
    async () => {
      for (const { name } of cluster.nodes) {
        const [row] = await ask<{ fits: boolean; tags: string }>(
          cluster,
          name,
          `SELECT tags @> '${JSON.stringify(wanted)}' AS fits, tags::text FROM pg_replica.members() WHERE node_id = '${node}'`,
        );
        if (row?.fits !== true) return `${name} knows ${row?.tags ?? "nothing"}`;
      }
      return true;
    },
    30_000,
  );
}

/** Waits until the nodes have heard it from each other, because a failover uses the delay that the primary last announced. */
export async function setFailoverDelay(cluster: DemoCluster, delayMs: number): Promise<void> {
  await configureAll(cluster, { "pg_replica.failover_delay": `${delayMs}ms` });
  await waitForGossip(cluster, "the new failover delay", (all) => all.every((one) => one.failoverDelayMs === delayMs));
}

/** Waits until the nodes have heard of it, because they use the timeout that the primary last gossiped. */
export async function setCrashRecoveryTimeout(cluster: DemoCluster, primary: string, timeoutMs: number): Promise<void> {
  await configure(cluster, [primary], { "pg_replica.crash_recovery_timeout": `${timeoutMs}ms` });
  await waitForGossip(cluster, "the new crash recovery timeout", (all) =>
    all.some(({ name, crashWaitMs }) => name === primary && crashWaitMs === timeoutMs),
  );
}

async function waitForGossip(cluster: DemoCluster, what: string, shows: (all: Gossip[]) => boolean): Promise<void> {
  for (const node of cluster.nodes) {
    await waitFor(`${node.name} to hear of ${what}`, async () => {
      const { election }: ViewWithFacts = await node.view();
      return election !== undefined && shows(election.heard.map(({ gossip }) => gossip));
    });
  }
}

/** On every node, also on those that are down or frozen, which learn of it when they go on. */
export async function configureAll(cluster: DemoCluster, settings: Readonly<Record<string, string>>): Promise<void> {
  for (const node of cluster.nodes) {
    // Not made where it is not: an empty disk stays empty.
    const file = await open(join(node.pgdata, "postgresql.conf"), constants.O_WRONLY | constants.O_APPEND).catch(
      (error: NodeJS.ErrnoException) => {
        if (error.code === "ENOENT") return null;
        throw error;
      },
    );
    if (file === null) continue;
    try {
      await file.write(linesOf(settings));
      await file.sync();
    } finally {
      await file.close();
    }
    const pid = node.postmasterPid();
    if (pid !== null) signal(pid, "SIGHUP");
  }
}

function linesOf(settings: Readonly<Record<string, string>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `${name} = '${value}'\n`)
    .join("");
}
