/** The record of a cluster that follows another, or once did. */

import * as v from "valibot";
import * as s from "../values/schema.js";

/** What a standby cluster follows. It has a connection string, a restore command, or both. */
export const upstreamSchema = s.object({
  /** May list several hosts. Never contains a password. */
  dsn: v.nullable(s.text),
  /** The physical slot that retains WAL for this cluster on the upstream. */
  slot: s.name,
  /** May contain secrets, so it is never shown. */
  restoreCommand: v.nullable(s.text),
});
export type Upstream = s.Infer<typeof upstreamSchema>;

/** True for the default name of a standby cluster's slot, which is also its leader's application_name. */
export function isStandbySlot(name: string): boolean {
  return /^standby_[0-9a-f]{8}$/.test(name);
}

/** Where the last primary of a demoted cluster shut down, and the one cluster that may continue from there. */
export const handedOverSchema = s.object({
  to: s.name,
  /** The slot that the successor creates before its promotion, to retain WAL for this cluster. */
  slot: s.name,
  token: s.token,
  timeline: s.integer(1),
  lsn: s.lsn,
  /** The successor's token when the demotion was requested. The successor's next promotion spends the offer. */
  successorToken: s.optional(s.token),
});
export type HandedOver = s.Infer<typeof handedOverSchema>;

/** The role goes to the cluster with the ID `successor`, and this one then follows `upstream`. */
export const demotionSchema = s.object({
  upstream: upstreamSchema,
  successor: s.name,
  successorToken: s.optional(s.token),
});
export type Demotion = s.Infer<typeof demotionSchema>;

/** What a cluster's failovers leave unchanged. */
export const upstreamIdentitySchema = s.object({ clusterId: s.name, generation: s.optional(s.integer(1)) });
export type UpstreamIdentity = s.Infer<typeof upstreamIdentitySchema>;

/** Where a running standby of the upstream was promoted to timeline `to`. */
export const upstreamFailoverSchema = s.object({ timeline: s.integer(1), lsn: s.lsn, to: s.integer(1) });
export type UpstreamFailover = s.Infer<typeof upstreamFailoverSchema>;

export const standbyClusterSchema = s.object({
  upstream: upstreamSchema,
  /** The token of the entry that set `upstream`. */
  since: s.token,
  /** The token with which this became a standby cluster, if that is older than `since`. */
  began: s.optional(s.token),
  /** The node that follows the upstream. The others follow it. */
  leader: v.nullable(s.nodeId),
  /** The highest timeline on which this upstream has been followed. */
  timeline: s.optional(s.integer(1)),
  /** The cluster that has been followed at this upstream. */
  followed: s.optional(upstreamIdentitySchema),
  /** The token and timeline with which a leader first followed the history that the operator had accepted. */
  consent: s.optional(s.object({ token: s.token, timeline: s.integer(1) })),
  /** The newest failovers, for nodes that compare their WAL after the upstream can no longer prove them. */
  failovers: s.optional(s.list(upstreamFailoverSchema)),
  handedOver: s.optional(handedOverSchema),
});
export type StandbyCluster = s.Infer<typeof standbyClusterSchema>;

/** The promotion that ended the cluster's time as a standby cluster, and the chosen node's position. */
export const originSchema = s.object({
  token: s.token,
  /** The last token of the standby cluster. Absent before peer protocol 5, so ask `lastStandbyToken`. */
  from: s.optional(s.token),
  timeline: s.integer(1),
  lsn: s.lsn,
  /** True if that position is the end of the upstream's WAL, none of which may be lost. */
  planned: v.boolean(),
});
export type Origin = s.Infer<typeof originSchema>;
