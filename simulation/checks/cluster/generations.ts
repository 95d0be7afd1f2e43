/**
 * After a restore or an upgrade has committed, no data of an earlier generation is used again.
 * Checks invariant old-generation-is-dead.
 */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { compareTokens, newerToken, parseToken, tokensEqual } from "../../../src/control/values/token.js";
import { Violation } from "../../engine/violation.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Copy } from "../../world/agent/staged-data.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { WalPosition } from "../../world/cluster/retention.js";
import type { Server } from "../../world/postgres/server.js";
import { holds } from "../../world/postgres/wal.js";

export class GenerationChecks {
  readonly #cluster: Cluster;
  /** The data with which the current generation began. */
  #first: Copy | null = null;
  readonly #viewed = new WeakSet<AgentProcess["agent"]>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  isOld({ branch, written }: Server): boolean {
    return this.#first !== null && !holds(branch, written, this.#first.branch, this.#first.end);
  }

  /** `does` completes "node 1 ...". */
  requireCurrent(server: Server, does: string): void {
    if (this.isOld(server)) throw new Violation("old-generation", `node ${server.id} ${does} with outdated data`);
  }

  /** @param acknowledged the newest write that a client knows of */
  committed(command: Command, before: ControlState, acknowledged: WalPosition | null): void {
    const { servers, world } = this.#cluster;
    const chosen = command.type === "promote" ? servers[command.node] : undefined;
    if (chosen?.rejoin === null) this.requireCurrent(chosen, "is chosen");
    if (command.type !== "commitGeneration") return;
    const operation = before.operations?.at(-1);
    if (operation?.status !== "running")
      throw new Violation("late-step", `a generation is committed for an operation that is ${operation?.status}`);
    this.#first = servers[command.opener]?.staged.copy ?? null;
    if (this.#first === null) throw new Violation("nothing-staged", `node ${command.opener} lacks the committed data`);
    world.marks.count(`generation:${operation.plan.kind}`);
    const { source } = this.#first;
    if (source && acknowledged && !holds(source.branch, source.at, acknowledged.branch, acknowledged.at))
      throw new Violation("upgrade-lost", `the upgraded data lacks the write at ${acknowledged.at}`);
  }

  /** A node that knows nothing of the commit may still answer queries, as any isolated standby does. */
  check(): void {
    const { servers, processes, truth } = this.#cluster;
    const token = truth.generation?.token;
    if (token === undefined) return;
    for (const host of servers) {
      if (!host?.reachable || !this.isOld(host)) continue;
      const own = newerToken(parseToken(host.nodeState.pointedAt), parseToken(host.nodeState.promotedUnder));
      if (own !== null && compareTokens(own, token) >= 0) this.requireCurrent(host, "counts as up to date");
      const process = processes[host.id];
      if (!process?.hasPostmaster || !tokensEqual(process.state.generation?.token ?? null, token)) continue;
      if (!this.#admitsOutdated(process)) this.requireCurrent(host, "passes its health checks");
    }
  }

  /** A view is too costly to build after every event. Once an agent's view has shown the flag, its source is read instead. */
  #admitsOutdated({ agent }: AgentProcess): boolean {
    if (this.#viewed.has(agent)) return agent.components?.report.mayBeOutdated === true;
    this.#viewed.add(agent);
    return agent.view().self.mayBeOutdated === true;
  }

  whyNotRecovered(): string | null {
    const { truth, servers } = this.#cluster;
    if (truth.stop !== undefined) return `operation ${truth.stop.operation} keeps the cluster stopped`;
    for (const { id } of truth.members) {
      if (servers[id]?.lifecycle.hold !== undefined) return `node ${id} is held`;
      if (servers[id]?.staged.hasRemains) return `node ${id} has not removed the data that an operation left`;
    }
    return null;
  }
}
