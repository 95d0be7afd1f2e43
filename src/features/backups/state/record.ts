/** Backups in the replicated state. A job stays there until its outcome is recorded, so it outlives the node that runs it. */

import * as v from "valibot";
import type { EntryOf } from "../../../control/state/entries.js";
import * as s from "../../../control/values/schema.js";
import { repositorySettingsSchema } from "./repository.js";

export const backupKinds = ["full", "diff", "incr"] as const;
export type BackupKind = (typeof backupKinds)[number];
export const jobKinds = [...backupKinds, "verify"] as const;
export type JobKind = (typeof jobKinds)[number];

const jobId = s.integer(1);

const jobRequestSchema = s.object({
  /** Counts from 1. */
  id: jobId,
  kind: v.picklist(jobKinds),
  /** Null for whichever node is the primary. */
  node: v.nullable(s.nodeId),
  /** Replaces `backup.scratch_directory`. */
  directory: s.optional(s.name),
});
export type JobRequest = s.Infer<typeof jobRequestSchema>;

const jobSchema = s.object({
  ...jobRequestSchema.entries,
  /** The entry that started it, and its proposer's wall-clock time. */
  index: s.counter,
  requestedAtMs: s.millis,
});
export type Job = s.Infer<typeof jobSchema>;

const jobResultSchema = s.object({
  /** The backup that was taken or verified. */
  label: s.name,
  /** A full backup replaces a requested one that has nothing to build on. */
  kind: v.picklist(backupKinds),
  bytes: s.counter,
  /** What a verification has checked, or the warnings about a backup, one on each line. */
  text: s.text,
});
export type JobResult = s.Infer<typeof jobResultSchema>;

const successSchema = s.object({
  ...jobResultSchema.entries,
  requestedAtMs: s.millis,
  atMs: s.millis,
  node: s.text,
  /** See `branchOf`. */
  branch: s.name,
  token: v.nullable(s.token),
});
export type Success = s.Infer<typeof successSchema>;

const jobFailureSchema = s.object({
  kind: v.picklist(jobKinds),
  atMs: s.millis,
  message: s.text,
  /** The schedule starts no such job before this time. */
  retryAtMs: s.millis,
});
export type JobFailure = s.Infer<typeof jobFailureSchema>;

/** What can be restored on the cluster's present history, as the primary last found it. */
const rangeSchema = s.object({ fromMs: s.millis, untilMs: s.millis });
export type Range = s.Infer<typeof rangeSchema>;

export const backupStateSchema = s.object({
  /** Null after `backup disable`. */
  repository: v.nullable(repositorySettingsSchema),
  /** The entry that set `repository`. */
  version: s.counter,
  /** The ID of the newest job. */
  jobs: s.counter,
  job: s.optional(jobSchema),
  /** The last few jobs, for the commands that wait for them. */
  ended: s.list(s.object({ id: jobId, failure: v.nullable(s.text) })),
  lastBackup: s.optional(successSchema),
  lastFull: s.optional(successSchema),
  lastVerification: s.optional(successSchema),
  /** At most one for backups and one for verifications. A success removes it. */
  failures: s.list(jobFailureSchema),
  /** Null if nothing can be restored; absent until that is known. */
  range: s.optional(v.nullable(rangeSchema)),
});
export type BackupState = s.Infer<typeof backupStateSchema>;

export const backupEntries = {
  setRepository: { repository: v.nullable(repositorySettingsSchema) },
  startBackupJob: { job: jobRequestSchema },
  /** `token` is that of the primary which has taken a backup. */
  finishBackupJob: { id: jobId, token: v.nullable(s.token), result: jobResultSchema },
  failBackupJob: { id: jobId, message: s.text, isCanceled: v.boolean() },
  /** `after` is the last backup that the primary knew of when it looked. */
  recordBackupRange: { token: s.token, after: s.text, range: v.nullable(rangeSchema) },
};
export type BackupCommand = EntryOf<typeof backupEntries>;

export function describeJob(kind: JobKind): string {
  return { full: "full backup", diff: "differential backup", incr: "incremental backup", verify: "verification" }[kind];
}

/** Begins the message of a canceled job. The record of a failure, whose format is released, has no field for that. */
export const canceledBy = "canceled by ";

export function wasCanceled(message: string): boolean {
  return message.startsWith(canceledBy);
}

/** Backups of all kinds share one record of failure. */
export function isSameSort(a: JobKind, b: JobKind): boolean {
  return (a === "verify") === (b === "verify");
}
