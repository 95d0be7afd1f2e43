/** Models what a switchover waits for: slow checkpoints, running transactions, and a pooler with the real `RouteTable`. */

import { type Route, RouteTable, routeExpiryMs, routePollMs } from "../../../src/control/api/route.js";
import { longestLeaseMs } from "../../../src/control/failover/lease.js";
import { currentHolder } from "../../../src/control/membership/members.js";
import type { ControlState } from "../../../src/control/types.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { Violation } from "../../engine/violation.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { Cluster } from "./cluster.js";

const digest = "pooler";
const tickMs = 100;
const transaction = { pid: 1, user: "app", database: "app", application: "", state: "active", seconds: 0 };

/** The pooler's connection to one agent process. */
interface Connection {
  revision: string;
  nextPollMs: number;
  /** The agent has accepted polls without interruption during this interval. */
  sinceMs: number;
  lastMs: number;
}

export class SwitchoverWaits {
  readonly #cluster: Cluster;
  readonly #routes = new RouteTable();
  readonly #connections = new WeakMap<AgentProcess, Connection>();
  /** When the pooler's last transaction ends; null while it is not paused. */
  #drainsAtMs: number | null = null;
  #lastDrainedMs = -1;
  #lastFaultyMs = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  start(): void {
    const cluster = this.#cluster;
    const { knobs, random, world } = cluster;
    if (!knobs.drains) return;
    cluster.repeatFault("drain", 2 * world.knobs.leaseMs, () => {
      const agent = cluster.someAgent();
      const args = { planned: true, drain_timeout: random.pick([0.2, 2]), force: random.chance(0.2) };
      if (agent?.state.poolerKeys === undefined) agent?.propose({ type: "poolerKey", digest, valid: true });
      agent?.command(random.chance(0.15) ? "cancelSwitchover" : "failover", args);
    });
    world.after(tickMs, "pooler", () => this.#tick());
  }

  /** Adds the waits to a server, and checks them at `endSessions`, the last call before the shutdown. */
  wrap(process: AgentProcess, server: LocalServer): LocalServer {
    const cluster = this.#cluster;
    const { world, knobs } = cluster;
    if (!knobs.drains) return server;
    let checkpointAtMs = Number.NEGATIVE_INFINITY;
    let busyUntilMs = 0;
    let checkpoints = 0;
    return {
      ...server,
      checkpoint: async () => {
        const number = ++checkpoints;
        await process.call(world.nowMs - checkpointAtMs > 5000 ? knobs.checkpointMs : 1, "write buffers", () => {});
        // The agent has abandoned this checkpoint.
        if (number !== checkpoints) return server.checkpoint();
        checkpointAtMs = world.nowMs;
        busyUntilMs = world.nowMs + cluster.delay(500);
        return server.checkpoint();
      },
      openTransactions: () => server.openTransactions().then(() => (world.nowMs < busyUntilMs ? [transaction] : [])),
      endSessions: () => {
        if (process.state.handover?.drain?.force === false) {
          const { sinceMs = world.nowMs, lastMs = 0 } = this.#connections.get(process) ?? {};
          const isConnected = sinceMs < checkpointAtMs && world.nowMs - lastMs < routePollMs;
          const isDrained = world.nowMs >= busyUntilMs && (!isConnected || this.#lastDrainedMs >= checkpointAtMs);
          process.require(isDrained, "not-drained", "stops for a switchover while transactions are running");
        }
        return server.endSessions();
      },
    };
  }

  /** On a healthy network, the leader must not time out a primary that is preparing a switchover. */
  checkCancellation(before: ControlState, text: string, decidedAtMs: number): void {
    const holder = this.#cluster.processes[currentHolder(before) ?? 0];
    if (!this.#cluster.knobs.drains || !text.includes("not ready to stop")) return;
    if (!holder?.isLeaseLive || !holder.agent.components?.reconciler.switchover.progress) return;
    if (decidedAtMs - this.#lastFaultyMs < 2 * longestLeaseMs(before)) return;
    throw new Violation(
      "switchover-aborted",
      `the leader canceled the switchover that node ${holder.id} was preparing`,
    );
  }

  whyNotRecovered(): string | null {
    const { truth, world } = this.#cluster;
    if (truth.poolerKeys === undefined) return null;
    const { paused, primary } = this.#routes.goal(world.nowMs);
    if (paused) return "the pooler is paused";
    if (truth.standby !== undefined) return null;
    return primary?.host === `n${currentHolder(truth)}` ? null : "the pooler does not point at the primary";
  }

  #tick(): void {
    const { world, processes } = this.#cluster;
    if (!world.healed) this.#lastFaultyMs = world.nowMs;
    if (this.#routes.goal(world.nowMs).paused) this.#drainsAtMs ??= world.nowMs + this.#cluster.delay(300);
    else this.#drainsAtMs = null;
    const isDrained = this.#drainsAtMs !== null && world.nowMs >= this.#drainsAtMs;
    if (isDrained) this.#lastDrainedMs = world.nowMs;
    for (const process of processes) if (process?.state.poolerKeys) this.#poll(process, isDrained);
    world.after(tickMs, "pooler", () => this.#tick());
  }

  #poll(process: AgentProcess, isDrained: boolean): void {
    const { world } = this.#cluster;
    const connection = this.#connections.get(process) ?? {
      revision: "",
      nextPollMs: 0,
      sinceMs: world.nowMs,
      lastMs: 0,
    };
    this.#connections.set(process, connection);
    if (world.nowMs < connection.nextPollMs) return;
    connection.nextPollMs = world.nowMs + routeExpiryMs;
    const report = { digest, name: "app", revision: connection.revision, state: isDrained ? "drained" : "serving" };
    process.later(1, "pooler poll", async () => {
      if (world.nowMs - connection.lastMs > routePollMs + 3 * tickMs) connection.sinceMs = world.nowMs;
      connection.lastMs = world.nowMs;
      const route = (await process.agent.command("pooler", report)) as Route;
      this.#routes.heard(String(process.id), route, world.nowMs);
      connection.revision = route.revision;
      connection.nextPollMs = 0;
    });
  }
}
