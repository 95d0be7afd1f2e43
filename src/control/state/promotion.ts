/** Promotions, and the phases that lead to one. */

import type { Millis, NodeId } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";

/** One promotion, kept for ever (bounded by compaction of ancestors that no member can still be on). */
export interface Promotion {
  readonly token: Token;
  /**
   * The token of the last marker in the promoted node's WAL, whose history it continues. Null for the first promotion.
   */
  readonly parent: Token | null;
  readonly holder: NodeId;
  /** Known once the marker is written (`marked`): the new timeline and the LSN at which it leaves the parent's history. */
  readonly timeline: number | null;
  readonly forkLsn: Lsn | null;
  /**
   * True if the node reported that it became writable. If absent, it still may have, provided that others had its
   * marker.
   */
  readonly hasOpened?: boolean;
  /** True if the node's agent had heard from the parent's primary, so that the cluster was not restored in between. */
  readonly sawParent?: boolean;
  /** Present if an adopted database kept its timeline: the end of the WAL that it wrote before the adoption. */
  readonly adoptedAt?: Lsn;
  /** True if a node in the preferred site takes over once it has caught up. */
  readonly interim?: boolean;
  /** The WAL lost by the failover that ended this tenure; absent if the tenure continues or the loss is unknown. */
  readonly loss?: Loss;
  /** True if that failover upheld the quorum guarantee, so that no lost commit had been acknowledged. */
  readonly promised?: boolean;
}

/** WAL that a replaced primary had written and its successor's history does not have. */
export interface Loss {
  /** Null if unknown. */
  readonly bytes: number | null;
  /** The number of committed transactions lost, or null if they were not counted or some were never flushed. */
  readonly transactions: number | null;
  /**
   * True if `bytes` was measured on the old primary or is known to be zero. Otherwise it is a lower bound from its last known
   * position.
   */
  readonly exact: boolean;
}

/** The state of the failover machine (see the table in docs/internals/protocol.md). */
export type Phase =
  | { readonly kind: "empty" }
  | { readonly kind: "steady" }
  | {
      readonly kind: "recruit";
      /** The token that is being replaced; null at bootstrap. */
      readonly from: Token | null;
      readonly reason: FailoverReason;
      /** The operator's choice, or null for the most advanced node. */
      readonly target: NodeId | null;
      /** Switchover: the shutdown checkpoint's end. Nodes wait (with a deadline) to replay it before they pledge. */
      readonly waitLsn: Lsn | null;
      readonly allowDataLoss: boolean;
    }
  | { readonly kind: "promoted"; readonly holder: NodeId }
  | { readonly kind: "granted"; readonly holder: NodeId };

export type FailoverReason =
  | "bootstrap"
  | "lease-expired"
  | "released"
  | "switchover"
  | "operator"
  | "open-timeout"
  | "not-renewed";

/** A node's response to a recruit, sent after its pledge is durable. */
export type Report =
  | {
      readonly kind: "position";
      /** Token of the last marker replayed; null on a node that has never replayed one. */
      readonly token: Token | null;
      readonly lsn: Lsn;
      readonly timeline: number;
      /** True if the WAL receiver has connected to the last available primary since the server started. */
      readonly followedSinceStart: boolean;
      /** The newest position of the primary that this node has heard of, for the lag limit. */
      readonly lastPrimaryLsn: Lsn | null;
      /** This node was the primary under the replaced token. Only a leader of 0.9.0 reads this. */
      readonly wasHolder: boolean;
      /** The server has not caught up with a primary since its start, and so has only its files to go by. Absent before 0.10.0. */
      readonly isUnverified?: true;
      /** This node may have confirmed WAL up to here, but it is damaged after `lsn`. Absent before 0.5.0. */
      readonly damagedUpTo?: Lsn;
      /** How long the pledge took. It writes to the disks that a promotion needs. Absent before 0.9.0. */
      readonly pledgeMs?: Millis;
    }
  /**
   * A rejoin has begun to destroy local WAL, and the data is not yet consistent past the source's marker. This state is
   * stored before the first destructive step. Such a node never counts as a position.
   */
  | { readonly kind: "rejoining" }
  | { readonly kind: "unable"; readonly why: string };

export type Recruit = Extract<Phase, { kind: "recruit" }>;
export type Position = Extract<Report, { kind: "position" }>;
