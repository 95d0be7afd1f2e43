/** Promotions, and the phases that lead to one. */

import * as v from "valibot";
import { collationsSchema } from "../values/collations.js";
import * as s from "../values/schema.js";

/** WAL that a replaced primary had written and its successor's history does not have. */
export const lossSchema = s.object({
  /** Null if unknown. */
  bytes: v.nullable(s.counter),
  /** The number of committed transactions lost, or null if they were not counted or some were never flushed. */
  transactions: v.nullable(s.counter),
  /**
   * True if `bytes` was measured on the old primary or is known to be zero. Otherwise it is a lower bound from its last known
   * position.
   */
  exact: v.boolean(),
});
export type Loss = s.Infer<typeof lossSchema>;

/** One promotion, kept for ever (bounded by compaction of ancestors that no member can still be on). */
export const promotionSchema = s.object({
  token: s.token,
  /**
   * The token of the last marker in the promoted node's WAL, whose history it continues. Null for the first promotion.
   */
  parent: v.nullable(s.token),
  holder: s.nodeId,
  /** Known once the marker is written (`marked`): the new timeline and the LSN at which it leaves the parent's history. */
  timeline: v.nullable(s.integer(1)),
  forkLsn: v.nullable(s.lsn),
  /** True if a node in the preferred site takes over once it has caught up. */
  interim: s.optional(v.boolean()),
  /** True if the node's agent had heard from the parent's primary, so that the cluster was not restored in between. */
  sawParent: s.optional(v.boolean()),
  /**
   * True if the node reported that it became writable. If absent, it still may have, provided that others had its
   * marker.
   */
  hasOpened: s.optional(v.boolean()),
  /** Present if an adopted database kept its timeline: the end of the WAL that it wrote before the adoption. */
  adoptedAt: s.optional(s.lsn),
  /** The WAL lost by the failover that ended this tenure; absent if the tenure continues or the loss is unknown. */
  loss: s.optional(lossSchema),
  /** True if that failover upheld the quorum guarantee, so that no lost commit had been acknowledged. */
  promised: s.optional(v.boolean()),
});
export type Promotion = s.Infer<typeof promotionSchema>;

export const reasonSchema = v.picklist([
  "bootstrap",
  "lease-expired",
  "released",
  "switchover",
  "operator",
  "open-timeout",
  "not-renewed",
]);
export type FailoverReason = s.Infer<typeof reasonSchema>;

/** The state of the failover machine (see the table in docs/internals/protocol.md). */
export const phaseSchema = s.variant("kind", [
  s.object({ kind: v.literal("empty") }),
  s.object({ kind: v.literal("steady") }),
  s.object({
    kind: v.literal("recruit"),
    /** The token that is being replaced; null at bootstrap. */
    from: v.nullable(s.token),
    reason: reasonSchema,
    /** The operator's choice, or null for the most advanced node. */
    target: v.nullable(s.nodeId),
    /** Switchover: the shutdown checkpoint's end. Nodes wait (with a deadline) to replay it before they pledge. */
    waitLsn: v.nullable(s.lsn),
    allowDataLoss: v.boolean(),
  }),
  s.object({ kind: v.literal("promoted"), holder: s.nodeId }),
  s.object({ kind: v.literal("granted"), holder: s.nodeId }),
]);
export type Phase = s.Infer<typeof phaseSchema>;

/** A node's response to a recruit, sent after its pledge is durable. */
export const reportSchema = s.variant("kind", [
  s.openObject({
    kind: v.literal("position"),
    /** Token of the last marker replayed; null on a node that has never replayed one. */
    token: v.nullable(s.token),
    lsn: s.lsn,
    timeline: s.counter,
    /** True if the WAL receiver has connected to the last available primary since the server started. Only a leader of 0.9.0 reads this. */
    followedSinceStart: v.boolean(),
    /** The newest position of the primary that this node has heard of, for the lag limit. */
    lastPrimaryLsn: v.nullable(s.lsn),
    /** This node was the primary under the replaced token. Only a leader of 0.9.0 reads this. */
    wasHolder: v.boolean(),
    /** The server has not caught up with a primary since its start, and so has only its files to go by. Absent before 0.10.0. */
    isUnverified: s.optional(v.literal(true)),
    /** This node may have confirmed WAL up to here, but it is damaged after `lsn`. */
    damagedUpTo: s.optional(s.lsn),
    /** The `DataVerdict`, unless the data files match the WAL. "short" comes with `damagedUpTo`. Absent before 0.11.0. */
    dataCheck: s.optional(v.picklist(["pending", "ahead", "short"])),
    /** Where this node's WAL left the history of `token`, if the rest is from promotions of its own that never opened. */
    unopenedFrom: s.optional(s.openObject({ token: s.token, lsn: s.lsn })),
    /** As in gossip. Absent before 0.11.0. */
    collations: s.optional(collationsSchema),
    /** How long the pledge took. It writes to the disks that a promotion needs. */
    pledgeMs: s.optional(s.counter),
  }),
  /**
   * A rejoin has begun to destroy local WAL, and the data is not yet consistent past the source's marker. This state is
   * stored before the first destructive step. Such a node never counts as a position.
   */
  s.openObject({ kind: v.literal("rejoining") }),
  /** With `isFinal`, the node has no commit to contribute, and will have no position until there is a primary. */
  s.openObject({ kind: v.literal("unable"), why: s.longText, isFinal: s.optional(v.literal(true)) }),
]);
export type Report = s.Infer<typeof reportSchema>;

export type Recruit = Extract<Phase, { kind: "recruit" }>;
export type Position = Extract<Report, { kind: "position" }>;
