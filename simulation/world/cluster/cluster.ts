/** The servers and agents of one simulated cluster. Its faults and checks are connected through two interfaces. */

import type { CandidateAccess } from "../../../src/agent/requests/host.js";
import { decodeCommand } from "../../../src/control/consensus/codec.js";
import { applyCommand } from "../../../src/control/consensus/state.js";
import { currentHolder, memberById } from "../../../src/control/state/queries.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import type { Entry, NodeId } from "../../../src/raft/types.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { AgentHost } from "../agent/host.js";
import type { HostCluster, StepFaults } from "../agent/host-cluster.js";
import { remoteIds } from "../conditions/addresses.js";
import { Conditions } from "../conditions/conditions.js";
import { crash } from "../machines/lifecycle.js";
import type { SimulatedNode } from "../machines/simulated-node.js";
import { addMachine } from "../machines/startup.js";
import type { Server } from "../postgres/server.js";
import { Branch } from "../postgres/wal.js";
import { CredentialModel } from "./credentials.js";
import type { ClusterObserver } from "./observer.js";
import { RemoteSite } from "./remote-site.js";
import { RetentionModel, type WalPosition } from "./retention.js";

/** The points at which the models let a fault in. */
export interface FaultPoints extends StepFaults {
  /** A proposal of this agent has been sent, but is not on its own disk yet. */
  proposed(machine: SimulatedNode): void;
  /** How long the next `pre_promote` hook runs. */
  hookMs(): number;
  /** Called for each attempt to write the marker. */
  blocksMarker(server: Server): boolean;
  setChangeBegan(holder: NodeId | null): void;
  /** Adds the waits of a switchover to an agent's server. */
  withWaits(process: AgentProcess, server: LocalServer): LocalServer;
  /** Connects one `add` command to the new server, which may turn out to be unfit. */
  candidateAccess(process: AgentProcess): CandidateAccess;
}

export class Cluster extends Conditions implements HostCluster {
  /** Both are set before the first event. They need the cluster, so the constructor cannot take them. */
  observer!: ClusterObserver;
  faults!: FaultPoints;
  readonly root = new Branch(null, 16, 1, 0);
  readonly retention: RetentionModel = new RetentionModel(this);
  readonly credentials = new CredentialModel();
  readonly remote: RemoteSite = new RemoteSite(this);
  /** Indexed by node ID, like `processes`. */
  readonly servers: Array<AgentHost | undefined> = [undefined];
  readonly processes: Array<AgentProcess | undefined> = [undefined];
  /** The target of each planned restore, by the label of its backup. */
  readonly backups = new Map<string, WalPosition>();
  applied = 0;

  /** True if a primary is writable and, in quorum mode, a synchronous standby could replace it. */
  get canFailOver(): boolean {
    const { durability, members } = this.truth;
    return this.writable !== undefined && (durability.mode === "async" || durability.acks > 0 || members.length < 3);
  }

  get writable(): AgentHost | undefined {
    return this.servers.find((server) => server?.mayWrite());
  }

  /** A server of this cluster or of the other site. */
  serverAt(id: NodeId): Server | undefined {
    return this.servers[id] ?? this.remote.servers.find((server) => server.id === id);
  }

  /** Any server that is out of recovery, with or without a lease. */
  somePrimary(): AgentHost | undefined {
    return this.random.pick(this.servers.filter((server) => server?.phase === "primary" || server?.orphans));
  }

  someAgent(): AgentProcess | undefined {
    return this.random.pick(this.processes.filter((one) => one && one.machine.pausedUntilMs <= this.world.nowMs));
  }

  /** Whether data gets from one server to the other, on a connection that the receiver has opened or, if not, the sender. */
  dataLinked(from: NodeId, to: NodeId, isReceiverClient = true): boolean {
    const [client, server] = isReceiverClient ? [to, from] : [from, to];
    if (!this.world.firewall.admits("postgres", client, server)) return false;
    if (this.dataPartition.has(from) !== this.dataPartition.has(to)) return false;
    if (remoteIds.includes(from) || remoteIds.includes(to)) return !this.remote.isCutOff;
    return !this.knobs.sharedNetwork || this.world.network.linked(from, to);
  }

  /** The servers of the other site have passwords of their own. */
  admitsLogin(client: NodeId, id: NodeId): boolean {
    const server = this.servers[id];
    return server === undefined || this.servers[client] === undefined || this.credentials.admitsLogin(client, server);
  }

  crashHost(id: NodeId): void {
    const server = this.servers[id];
    if (server?.machine.running) crash(this.world, server.machine, "machine");
    else server?.crashHost();
  }

  /** Advances `truth` if this is the first node to apply the entry. */
  apply(entry: Entry): void {
    if (entry.index <= this.applied) return;
    this.applied = entry.index;
    if (entry.type === "config") {
      this.observer.reconfigured(entry.config);
      this.voters = entry.config.voters;
    }
    if (entry.type !== "data") return;
    const { marks, world, truth: before } = this;
    const command = decodeCommand(entry.data);
    const { state, outcome } = applyCommand(before, command, entry);
    this.truth = state;
    if (!outcome.ok) return;
    world.note(`entry ${entry.index} is committed: ${command.type} ${"text" in command ? command.text : ""}`);
    this.observer.committed(command, before, state);
    world.marks.count(`command:${command.type}`);
    if (command.type === "begin") {
      world.marks.count(`failover:${command.reason}`);
      if (before.phase.kind === "promoted" || before.phase.kind === "granted") marks.lostBeforeOpening++;
      if (before.durability.target !== null) marks.setChangeInterrupted++;
    }
    if (command.type === "beginSetChange") this.faults.setChangeBegan(currentHolder(before));
    if (command.type === "settleSetChange" && state.durability.acks > 0) this.hadSyncStandbys = true;
    if (command.type === "addMember" && state.nextNodeId > before.nextNodeId)
      world.after(0, "new machine", () => addMachine(world));
    // A machine is identified by its Raft ID, so one that is removed before it has joined must not register again.
    for (const { id } of before.members.filter((member) => memberById(state, member.id) === undefined)) {
      const host = this.servers[id];
      if (host === undefined || host.meta?.raftId) continue;
      world.after(0, "switch off", () => {
        host.retire();
        if (host.machine.running) crash(world, host.machine, "agent");
      });
    }
  }
}
