/** The members of the cluster, and the tokens with which new ones join. */
import type { Millis, NodeId } from "../../raft/types.js";
import type { Tags } from "./tags.js";

/** A member of the cluster. `id` is the Raft id; voters and learners are told apart by the Raft configuration. */
export interface Member {
  readonly id: NodeId;
  /** The operator's stable name (pg_replica.node_id). */
  readonly name: string;
  /** Random id of the state directory; a wiped disk comes back with another one and gets a new Raft id. */
  readonly incarnation: string;
  /** host:port of the peer transport. */
  readonly address: string;
  /** libpq connection string by which the others reach this PostgreSQL server. */
  readonly dsn: string;
  /** host:port of the HTTP endpoint, or null when it is off. */
  readonly httpAddress: string | null;
  readonly kind: "data" | "witness";
  readonly tags: Tags;
  /** Present while the node is in maintenance, during which it is neither promoted nor waited for. */
  readonly maintenance?: Maintenance;
}

export interface Maintenance {
  /** The proposer's wall-clock time, for display only. */
  readonly sinceMs: Millis;
}

export interface JoinToken {
  /** SHA-256 of the token's secret. */
  readonly hash: string;
  /** Compared with the wall clock of the node that a joining machine contacts. */
  readonly expiresMs: Millis;
  /** How many machines may claim the token. */
  readonly uses: number;
  /** Identifies the cluster secret and CA under which the token was created. */
  readonly seal?: string;
  readonly revoked: boolean;
  /** `machine` is the hash of a secret that only the claimant has. */
  readonly claims: ReadonlyArray<{ readonly machine: string; readonly node: string }>;
}
