/** What the machines report about Raft. Any method may throw a `Violation`. */
import type { ConfChange, Entry, Message, NodeId, Ready, Status } from "../../../src/raft/types.js";
import type { DiskWatcher } from "../disk/disk.js";
import type { RaftView } from "./raft-view.js";
export interface RaftObserver extends DiskWatcher {
  started(node: NodeId, view: RaftView): void;
  /** The Raft node may have changed. */
  observe(node: NodeId, view: RaftView): void;
  sending(message: Message): void;
  appending(node: NodeId, ready: Ready, view: RaftView): void;
  /** A leader has accepted a change of the configuration. */
  changing(node: NodeId, before: Status, change: ConfChange): void;
  applied(node: NodeId, entry: Entry, stateDigest: number): void;
  installed(node: NodeId, index: number, stateDigest: number): void;
  /** The node's disk is about to be replaced by an older image. */
  rolledBack(node: NodeId): void;
}
