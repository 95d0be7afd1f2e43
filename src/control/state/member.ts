/** The members of the cluster, and the tokens with which new ones join. */
import * as v from "valibot";
import * as s from "../values/schema.js";
import { tagsSchema } from "./tags.js";

const maintenanceSchema = s.object({
  /** The proposer's wall-clock time, for display only. */
  sinceMs: s.millis,
});
export type Maintenance = s.Infer<typeof maintenanceSchema>;

/** A member of the cluster. `id` is the Raft id; voters and learners are told apart by the Raft configuration. */
export const memberSchema = s.object({
  id: s.nodeId,
  /** The operator's stable name (pg_replica.node_id). */
  name: s.name,
  /** Random id of the state directory; a wiped disk comes back with another one and gets a new Raft id. */
  incarnation: s.name,
  /** host:port of the peer transport. */
  address: s.name,
  /** libpq connection string by which the others reach this PostgreSQL server. */
  dsn: s.text,
  /** host:port of the HTTP endpoint, or null when it is off. */
  httpAddress: v.nullable(s.text),
  kind: v.picklist(["data", "witness"]),
  tags: tagsSchema,
  /** Present while the node is in maintenance, during which it is neither promoted nor waited for. */
  maintenance: s.optional(maintenanceSchema),
});
export type Member = s.Infer<typeof memberSchema>;

const { id: _, ...newMemberFields } = memberSchema.entries;
export const newMemberSchema = s.object(newMemberFields);

export const joinTokenSchema = s.object({
  /** SHA-256 of the token's secret. */
  hash: s.name,
  /** Compared with the wall clock of the node that a joining machine contacts. */
  expiresMs: s.millis,
  /** How many machines may claim the token. */
  uses: s.integer(1),
  /** Identifies the cluster secret and CA under which the token was created. */
  seal: s.optional(s.name),
  revoked: v.boolean(),
  /** `machine` is the hash of a secret that only the claimant has. */
  claims: s.list(s.object({ machine: s.name, node: s.name })),
});
export type JoinToken = s.Infer<typeof joinTokenSchema>;
