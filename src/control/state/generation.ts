/**
 * The database generation, and the stop during which it changes (docs/internals/generations.md). A restore or an upgrade
 * replaces the database, while the cluster keeps its Raft group, members and history.
 */
import * as v from "valibot";
import * as s from "../values/schema.js";
import { plannedDrainSchema } from "./operations/definition.js";

/** Present from an operation's stop until it commits a generation, fails or is canceled. No primary can begin meanwhile. */
export const clusterStopSchema = s.object({
  operation: s.integer(1),
  drain: s.optional(plannedDrainSchema),
  /** A standby stops only when it has replayed the primary's shutdown checkpoint. */
  awaitsReplay: v.boolean(),
  /** The primary is no longer waited for, and its lease is not renewed. */
  isForced: v.boolean(),
  /** The leader has waited for that lease to run out. */
  hasLeaseEnded: v.boolean(),
});
export type ClusterStop = s.Infer<typeof clusterStopSchema>;

export const generationSchema = s.object({
  /** Counts from 2, because the database that founded the cluster has no record. */
  number: s.integer(2),
  /** The token of its first primary. Data whose history has no token from this one on belongs to an earlier generation. */
  token: s.token,
  operation: s.integer(1),
  /** The nodes that had staged its data at the commit. */
  holders: s.list(s.nodeId),
  /** The end of the shutdown checkpoint in that data. */
  endLsn: s.lsn,
});
export type Generation = s.Infer<typeof generationSchema>;

/** Describes staged data. */
export const stagedDataSchema = s.object({
  systemIdentifier: s.name,
  serverMajor: s.integer(1),
  /** Above every timeline that the cluster has had. */
  timeline: s.integer(1),
  /** Where that timeline begins. */
  forkLsn: s.lsn,
  endLsn: s.lsn,
  /** The logical slots that it still has. */
  keptSlots: s.list(s.name),
});
export type StagedData = s.Infer<typeof stagedDataSchema>;
