/** The record of which nodes must have a commit before it is acknowledged. */

import * as v from "valibot";
import type { NodeId } from "../../raft/types.js";
import * as s from "../values/schema.js";

export const modeSchema = v.picklist(["async", "quorum"]);

/** A set of data nodes that includes the primary, and the number of standbys that must flush a commit. */
export const syncSetSchema = s.object({
  /** Raft ids in ascending order: a wiped disk is another member. */
  members: s.list(s.nodeId),
  /** k. Zero only for a set of one. */
  acks: s.counter,
});
export type SyncSet = s.Infer<typeof syncSetSchema>;

/** A primary's list of synchronous standbys, `ANY acks (members)`. It excludes the primary. */
export interface SyncList {
  readonly members: readonly NodeId[];
  /** Zero means that there is no list. */
  readonly acks: number;
  /** True to replace a list that an adopted primary has inherited. Otherwise the members are only added to that list. */
  readonly endsInherited?: true;
}

/**
 * Defines what an election must read in quorum mode so that no acknowledged commit is lost: N - k positions of
 * `members`. During a change, (members, acks) is the union of the old and new sets with the smaller k, and `target` is
 * the new set.
 */
export const durabilitySchema = s.object({
  /** What the operator asked for. */
  mode: modeSchema,
  /** True in asynchronous mode if a user chose it. Otherwise the cluster has that mode only until it can have the default. */
  isChosen: s.optional(v.boolean()),
  /** Grows with every change of this record; the steps of a set change are conditional on it. */
  version: s.counter,
  /** Empty until a set is committed. Elections follow the rules of asynchronous mode until then. */
  members: s.list(s.nodeId),
  acks: s.counter,
  target: v.nullable(syncSetSchema),
  /** The token and position since which the guarantee has held continuously, or null if it is not in force. */
  inForce: v.nullable(s.object({ token: s.token, lsn: s.lsn })),
});
export type Durability = s.Infer<typeof durabilitySchema>;

export const noDurability: Durability = {
  mode: "async",
  version: 0,
  members: [],
  acks: 0,
  target: null,
  inForce: null,
};
