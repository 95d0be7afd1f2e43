// Changes the settings of running servers.

import { constants } from "node:fs";
import { appendFile, open } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import type { ViewWithFacts } from "../../src/control/api/rehearsal.js";
import type { Gossip } from "../../src/control/peers/gossip.js";
import { waitFor } from "../harness/wait.js";
import { signal } from "../signal.js";
import { ask } from "./checks.js";

/** In postgresql.conf and with a reload; the last line of a setting counts. */
export async function configure(
  cluster: DemoCluster,
  nodes: readonly string[],
  settings: Readonly<Record<string, string>>,
): Promise<void> {
  for (const name of nodes) {
    await appendFile(join(cluster.node(name).pgdata, "postgresql.conf"), linesOf(settings), { flush: true });
    await ask(cluster, name, "SELECT pg_reload_conf()");
  }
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

/** Waits until the nodes have heard of it, because a server that crashes too soon never passes a reload on to its agent. */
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
