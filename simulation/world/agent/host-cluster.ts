import type { ControlState } from "../../../src/control/state/control-state.js";
import type { NodeId } from "../../../src/raft/types.js";
import type { SimulatedNode } from "../machines/simulated-node.js";
import type { Server, ServerCluster } from "../postgres/server.js";
import type { Branch, WalPosition } from "../postgres/wal.js";

export interface StepFaults {
  /** The agent is about to take the named step. */
  beforeStep(machine: SimulatedNode, name: string): void;
}

/** What a machine needs from its cluster. */
export interface HostCluster extends ServerCluster {
  readonly processes: ReadonlyArray<{ readonly host: Server; readonly state: ControlState } | undefined>;
  readonly faults: StepFaults;
  readonly root: Branch;
  readonly backups: ReadonlyMap<string, WalPosition>;
  serverAt(id: NodeId): Server | undefined;
  crashHost(id: NodeId): void;
}
