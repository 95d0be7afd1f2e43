/**
 * A scenario drives the simulated cluster step by step, so that it keeps its meaning when a change of the agent alters
 * what every seed does. Clients write and read, but the only faults are those of the script. All invariants are checked,
 * and the cluster must recover after the last step.
 */

import type { ControlState } from "../../src/control/state/control-state.js";
import { effectiveTags, memberById } from "../../src/control/state/queries.js";
import type { Tags } from "../../src/control/state/tags.js";
import type { NodeId } from "../../src/raft/types.js";
import type { Checker } from "../checks/cluster/checker.js";
import { Violation } from "../engine/violation.js";
import type { Swaps } from "../faults/cluster/swaps.js";
import type { AgentLayer } from "../stacks/agent-layer.js";
import type { AgentProcess } from "../world/agent/agent-process.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Cluster } from "../world/cluster/cluster.js";
import type { ClusterKnobs } from "../world/conditions/knobs.js";
import { crash, pause } from "../world/machines/lifecycle.js";
import type { World } from "../world/machines/world.js";

export interface Scenario {
  readonly name: string;
  /** What must hold, in one sentence. */
  readonly text: string;
  /** Default: 3. */
  readonly nodes?: number;
  /** Overrides those of `calm.ts`. */
  readonly knobs?: Partial<ClusterKnobs>;
  run(script: Script): Promise<void>;
}

type Found<T> = T | false | null | undefined;

export class Script {
  readonly world: World;
  readonly cluster: Cluster;
  readonly checker: Checker;
  /** The operator of both clusters. */
  readonly swaps: Swaps;
  /** The conditions of pending waits. Each returns true once it has resolved its promise. */
  #waits: Array<() => boolean> = [];

  constructor(world: World) {
    this.world = world;
    const { cluster, checker, swaps } = world.layer as AgentLayer;
    this.cluster = cluster;
    this.checker = checker;
    this.swaps = swaps;
  }

  /** Called after each event. Returns true if the script continues before the next one. */
  resumes(): boolean {
    const before = this.#waits.length;
    this.#waits = this.#waits.filter((isOver) => !isOver());
    return this.#waits.length < before;
  }

  // ---- waiting and checking

  /** Continues directly after the first event that makes `find` return something. `what` completes "waited for ...". */
  until<T>(what: string, find: () => Found<T>, withinMs = 60_000): Promise<T> {
    const deadlineMs = this.world.nowMs + withinMs;
    return new Promise((resolve) => {
      this.#waits.push(() => {
        const found = find();
        if (found === false || found === null || found === undefined) {
          this.expect(this.world.nowMs < deadlineMs, `${what} within ${withinMs} ms`);
          return false;
        }
        this.world.note(`script: ${what}`);
        resolve(found);
        return true;
      });
    });
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.world.after(ms, "script", resolve));
  }

  /** `what` completes "expected ...". */
  expect(holds: boolean, what: string): void {
    if (!holds) throw new Violation("unexpected", `expected ${what}`);
  }

  /** Waits for a writable primary, from which all running standbys stream, and for the requested mode to be in force. */
  steady(): Promise<AgentHost> {
    return this.until("a steady cluster", () => {
      const { phase, durability } = this.state;
      const primary = this.cluster.writable;
      const hasSet = durability.mode === "async" || (durability.inForce !== null && durability.target === null);
      const follows = (host: AgentHost) => host === primary || !host.alive || host.upstream !== null;
      return phase.kind === "steady" && hasSet && this.hosts.every(follows) && primary;
    });
  }

  /** Like `steady`, but also returns a standby. */
  async pair(): Promise<[primary: AgentHost, standby: AgentHost]> {
    const primary = await this.steady();
    return [primary, this.#hostOtherThan(primary)];
  }

  async trio(): Promise<[primary: AgentHost, standby: AgentHost, other: AgentHost]> {
    const pair = await this.pair();
    return [...pair, this.#hostOtherThan(...pair)];
  }

  #hostOtherThan(...taken: AgentHost[]): AgentHost {
    const host = this.hosts.find((one) => !taken.includes(one));
    if (host === undefined) throw new Violation("unexpected", "expected another data node");
    return host;
  }

  /** Waits until a durability set of this size is in force. */
  async settledSet(size: number): Promise<void> {
    await this.until(`a set of ${size}`, () => {
      const { members, inForce, target } = this.state.durability;
      return members.length === size && inForce !== null && target === null;
    });
  }

  successorOf(primary: AgentHost): Promise<AgentHost> {
    return this.until("a new primary", () => this.hosts.find((host) => host !== primary && host.mayWrite()));
  }

  /** Continues when the node's agent has begun this step of the model, and before the step takes effect. */
  async beforeStep(id: NodeId, step: string): Promise<void> {
    const { faults } = this.cluster;
    const { beforeStep } = faults;
    let isReached = false;
    faults.beforeStep = (machine, name) => {
      isReached ||= machine.id === id && name === step;
      beforeStep(machine, name);
    };
    await this.until(`node ${id} to reach the step "${step}"`, () => isReached);
    faults.beforeStep = beforeStep;
  }

  /** Waits until another write is acknowledged. */
  async acknowledged(): Promise<void> {
    const { marks } = this.cluster;
    const before = marks.writeAcked;
    await this.until("an acknowledged write", () => marks.writeAcked > before);
  }

  // ---- the cluster

  /** The newest committed state. */
  get state(): ControlState {
    return this.cluster.truth;
  }

  get leaseMs(): number {
    return this.world.knobs.leaseMs;
  }

  /** The machines that have a server. */
  get hosts(): AgentHost[] {
    return this.cluster.servers.filter((host): host is AgentHost => host !== undefined && !host.absent);
  }

  host(id: NodeId): AgentHost {
    const host = this.cluster.servers[id];
    if (host === undefined) throw new Violation("unexpected", `expected node ${id} to exist`);
    return host;
  }

  /** Use its `command`, `propose` and `reload` to act as the operator. */
  agent(id: NodeId): AgentProcess {
    const agent = this.cluster.processes[id];
    if (agent === undefined) throw new Violation("unexpected", `expected the agent of node ${id} to run`);
    return agent;
  }

  /** Changes a node's tags and waits for the commit. */
  async tag(id: NodeId, change: Partial<Tags>): Promise<void> {
    const tags = effectiveTags({ ...this.host(id).config.tags, ...change });
    const committed = () => Object.entries(memberById(this.state, id)?.tags ?? {});
    this.agent(id).reload({ tags });
    await this.until(`the new tags of node ${id}`, () =>
      Object.entries(change).every((tag) => committed().some((other) => String(other) === String(tag))),
    );
  }

  /** Requests a change of the cluster configuration through this node. */
  configure(id: NodeId, parameters: Record<string, string | number>): void {
    this.agent(id).command("configChange", { patch: { postgresql: { parameters } } });
  }

  /** Makes a node the Raft leader. A standby soon passes the leadership back to the primary. */
  async lead(id: NodeId): Promise<void> {
    const { machine } = this.host(id);
    let retryAtMs = 0;
    await this.until(`node ${id} to lead`, () => {
      const leader = this.world.nodes.find((node) => node?.leads);
      if (leader && leader !== machine && this.world.nowMs >= retryAtMs) {
        retryAtMs = this.world.nowMs + this.leaseMs;
        this.world.transferLeadership(leader, id);
      }
      return machine.leads;
    });
  }

  // ---- faults; those of a server, such as `killPostmaster` and `stop`, are methods of its host

  /** The machine starts again after `downMs`. If that is infinite, it starts at `switchOn` or after the last step. */
  crashMachine(id: NodeId, downMs = 0): void {
    this.host(id).offUntilMs = this.world.nowMs + downMs;
    this.cluster.crashHost(id);
  }

  switchOn(id: NodeId): void {
    this.host(id).offUntilMs = 0;
    this.host(id).start();
  }

  crashAgent(id: NodeId): void {
    crash(this.world, this.host(id).machine, "agent");
  }

  freezeAgent(id: NodeId, ms: number): void {
    pause(this.world, this.host(id).machine, ms);
  }

  /** Writes to the node's volumes wait until the stall ends. */
  stallStorage(id: NodeId, ms: number): void {
    const host = this.host(id);
    host.hungUntilMs = this.world.nowMs + ms;
    host.outageUntilMs.storageStall = host.hungUntilMs;
  }

  /** Cuts the agents of these nodes off from the others. Replaces an earlier cut. */
  cutAgents(...ids: NodeId[]): void {
    this.world.network.split(this.world.nodes.length - 1, ids);
  }

  /** Cuts the servers of these nodes off from the others. Replaces an earlier cut. */
  cutReplication(...ids: NodeId[]): void {
    this.cluster.dataPartition = new Set(ids);
  }

  reconnect(): void {
    this.world.network.unite();
    this.cluster.dataPartition.clear();
  }
}
