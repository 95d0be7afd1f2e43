/** What the models, the agents and the operator of a cluster report. Any method may throw a `Violation`. */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { SyncList } from "../../../src/control/state/durability.js";
import type { Command } from "../../../src/control/state/entries.js";
import type { Token } from "../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import type { Configuration, NodeId } from "../../../src/raft/types.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { Server, ServerObserver } from "../postgres/server.js";
import type { RetentionObserver } from "./retention.js";
export interface ClusterObserver extends ServerObserver {
  readonly retention: RetentionObserver;
  readonly swaps: SwapObserver;
  /** A client reads from a primary with a live and open lease. */
  read(server: Server): void;
  settingList(server: Server, list: SyncList): void;
  /** The server has disabled its subscriptions together with the marker that it has just written. */
  disabledSubscriptions(server: Server): void;
  /** The server was told to stream from the primary of `token`. */
  pointed(server: Server, token: Token, primary: NodeId): void;
  /** The agent stops its server for a restart, a rewind or a copy. */
  rejoining(server: Server, intent: RejoinIntent): void;
  /** The node's state directory was replaced by an older image. */
  rolledBack(id: NodeId): void;
  /** A primary makes its last call before it shuts down for a switchover. */
  stoppingForSwitchover(process: AgentProcess, checkpointAtMs: number, busyUntilMs: number): void;
  /** A Raft configuration was committed, and is about to replace the cluster's voters. */
  reconfigured(config: Configuration): void;
  /** A committed command was applied for the first time. */
  committed(command: Command, before: ControlState, state: ControlState): void;
}

export interface SwapObserver {
  /** The other cluster has completed a planned promotion. */
  remotePromoted(): void;
  /** The operator demotes the simulated cluster without an offer. */
  demotionForced(): void;
}
