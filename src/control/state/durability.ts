/** The record of which nodes must have a commit before it is acknowledged. */

import type { NodeId } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";

/** A set of data nodes that includes the primary, and the number of standbys that must flush a commit. */
export interface SyncSet {
  /** Raft ids in ascending order: a wiped disk is another member. */
  readonly members: readonly NodeId[];
  /** k. Zero only for a set of one. */
  readonly acks: number;
}

/** A primary's list of synchronous standbys, `ANY acks (members)`. It excludes the primary. */
export interface SyncList {
  readonly members: readonly NodeId[];
  /** Zero means that there is no list. */
  readonly acks: number;
}

/**
 * Defines what an election must read in quorum mode so that no acknowledged commit is lost: N - k positions of
 * `members`. During a change, (members, acks) is the union of the old and new sets with the smaller k, and `target` is
 * the new set.
 */
export interface Durability {
  /** What the operator asked for. */
  readonly mode: "async" | "quorum";
  /** True in asynchronous mode if a user chose it. Otherwise the cluster has that mode only until it can have the default. */
  readonly isChosen?: boolean;
  /** Grows with every change of this record; the steps of a set change are conditional on it. */
  readonly version: number;
  /** Empty until a set is committed. Elections follow the rules of asynchronous mode until then. */
  readonly members: readonly NodeId[];
  readonly acks: number;
  readonly target: SyncSet | null;
  /** The token and position since which the guarantee has held continuously, or null if it is not in force. */
  readonly inForce: { readonly token: Token; readonly lsn: Lsn } | null;
}

export const noDurability: Durability = {
  mode: "async",
  version: 0,
  members: [],
  acks: 0,
  target: null,
  inForce: null,
};
