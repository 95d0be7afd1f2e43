/** Switchovers that drain the pooler, and what they wait for: slow checkpoints and running transactions. */

import type { LocalServer } from "../../../src/postgres/types.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { poolerDigest } from "../../world/cluster/pooler.js";

const transaction = { pid: 1, user: "app", database: "app", application: "", state: "active", seconds: 0 };

export function startDrains(cluster: Cluster): void {
  const { random, world } = cluster;
  cluster.repeatFault("drain", 2 * world.knobs.leaseMs, () => {
    const agent = cluster.someAgent();
    const args = { planned: true, drain_timeout: random.pick([0.2, 2]), force: random.chance(0.2) };
    if (agent?.state.poolerKeys === undefined) agent?.propose({ type: "poolerKey", digest: poolerDigest, valid: true });
    agent?.command(random.chance(0.15) ? "cancelSwitchover" : "failover", args);
  });
}

/** Adds the waits to a server, and reports them when the agent stops it for a switchover. */
export function withWaits(cluster: Cluster, process: AgentProcess, server: LocalServer): LocalServer {
  const { world, knobs } = cluster;
  if (!knobs.drains) return server;
  let checkpointAtMs = Number.NEGATIVE_INFINITY;
  let busyUntilMs = 0;
  let checkpoints = 0;
  let isWatching = false;
  // The agent has no components yet when its server is created, and every switchover begins with a checkpoint.
  const watchShutdown = () => {
    const shutdown = process.agent.components?.shutdown;
    if (isWatching || shutdown === undefined) return;
    isWatching = true;
    const stop = shutdown.stopForSwitchover.bind(shutdown);
    shutdown.stopForSwitchover = (receivers) => {
      cluster.observer.stoppingForSwitchover(process, checkpointAtMs, busyUntilMs);
      return stop(receivers);
    };
  };
  return {
    ...server,
    checkpoint: async (onProgress) => {
      watchShutdown();
      const number = ++checkpoints;
      await process.call(world.nowMs - checkpointAtMs > 5000 ? knobs.checkpointMs : 1, "write buffers", () => {});
      // The agent has abandoned this checkpoint.
      if (number !== checkpoints) return server.checkpoint(onProgress);
      checkpointAtMs = world.nowMs;
      busyUntilMs = world.nowMs + cluster.delay(500);
      return server.checkpoint(onProgress);
    },
    openTransactions: () => server.openTransactions().then(() => (world.nowMs < busyUntilMs ? [transaction] : [])),
  };
}
