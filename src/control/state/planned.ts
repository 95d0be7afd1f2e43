/** Planned switchovers and restarts. */

import * as v from "valibot";
import * as s from "../values/schema.js";

/** How one switchover treats running transactions. */
export const drainSchema = s.object({
  /** Null uses the primary's `pg_replica.drain_timeout`. */
  timeoutMs: v.nullable(s.counter),
  /** Continue if the drain times out or `pre_switchover` fails. */
  force: v.boolean(),
});
export type DrainOptions = s.Infer<typeof drainSchema>;

export const scheduledSchema = s.object({
  from: s.token,
  target: v.nullable(s.nodeId),
  /** By the wall clock of the Raft leader at that time. */
  dueMs: s.millis,
  /** `dueMs` as text. */
  due: s.text,
  drain: s.optional(drainSchema),
  keepsUnloggedRows: s.optional(v.boolean()),
});
export type Scheduled = s.Infer<typeof scheduledSchema>;

/** Allows one start outside recovery from the shutdown checkpoint that ends at `shutdownLsn`. */
export const restartPermitSchema = s.object({
  token: s.token,
  shutdownLsn: s.lsn,
  /** The random ID of the process that used the permit; null while it is unused. */
  claim: v.nullable(s.name),
});
export type RestartPermit = s.Infer<typeof restartPermitSchema>;

export const restartRequestSchema = v.object({
  /** Allows restarting the primary although another node could take over. */
  inPlace: v.exactOptional(v.boolean()),
  /** How long the leader waits for a restarting primary before it fails over. */
  timeoutMs: v.exactOptional(v.pipe(v.number(), v.finite(), v.minValue(1))),
  /** Restart only if a parameter change requires it. */
  pendingOnly: v.exactOptional(v.boolean()),
  /** Restart only if the node has this role. */
  role: v.exactOptional(v.picklist(["primary", "replica"])),
  /** Restart only if the running PostgreSQL version is older than this. */
  olderThan: v.exactOptional(v.pipe(v.string(), v.regex(/^\d{1,4}(\.\d{1,4}){1,2}$/))),
});
export type RestartRequest = s.Infer<typeof restartRequestSchema>;

const latestDateMs = 8.64e15;

export const scheduledRestartSchema = v.object({
  ...restartRequestSchema.entries,
  /** By the node's own wall clock. */
  dueMs: v.pipe(v.number(), v.minValue(0), v.maxValue(latestDateMs)),
});
export type ScheduledRestart = s.Infer<typeof scheduledRestartSchema>;
