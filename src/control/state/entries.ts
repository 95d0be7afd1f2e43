/** The entries of the Raft log. `consensus/state.ts` applies them. */

import * as v from "valibot";
import type { Millis } from "../../raft/types.js";
import { collationsSchema } from "../values/collations.js";
import * as s from "../values/schema.js";
import { documentSchema } from "./config.js";
import { factSchema } from "./control-state.js";
import { modeSchema, syncSetSchema } from "./durability.js";
import { stagedDataSchema } from "./generation.js";
import { memberSchema, newMemberSchema } from "./member.js";
import { plannedDrainSchema } from "./operations/definition.js";
import { failureSchema, planSchema, stepIdSchema, stepReportSchema } from "./operations/record.js";
import { drainSchema } from "./planned.js";
import { lossSchema, reasonSchema } from "./promotion.js";
import { archiveRecordSchema, slotRecordSchema } from "./retention.js";
import { upstreamFailoverSchema, upstreamIdentitySchema, upstreamSchema } from "./standby.js";

/** Commands in the Raft log (JSON in a data entry). Each is a compare-and-set at apply. */
export type Command = { readonly atMs: Millis; readonly by: string } & CommandBody;

export type CommandBody = Entries[keyof Entries];

/** Each feature adds its own. */
export interface Entries {
  readonly core: CoreEntry;
}

/** The entries that a table of fields by type describes. */
export type EntryOf<Table extends Record<string, v.ObjectEntries>> = {
  [Type in keyof Table]: { readonly type: Type } & s.Fields<Table[Type]>;
}[keyof Table];

export type CoreEntry = EntryOf<typeof coreEntries>;

/** The entries by which a runner records its progress. */
export type StepCommand = Extract<CoreEntry, { type: "beginStep" | "completeStep" | "abortOperation" }>;

export const coreEntries = {
  bootstrap: {
    clusterId: s.name,
    systemIdentifier: s.name,
    serverMajor: s.integer(1),
    leaseMs: s.integer(1),
    member: newMemberSchema,
    /** See `ControlState.limitsLagByTime`. */
    limitsLagByTime: s.optional(v.boolean()),
    /** Founds a standby cluster. */
    upstream: s.optional(upstreamSchema),
    /** See `ControlState.protocol`. */
    protocol: s.optional(s.integer(6)),
    /** The founder's durability mode. Before protocol 7, a cluster began in asynchronous mode without having chosen it. */
    mode: s.optional(modeSchema),
  },
  /** Each of `members` has announced this version of the peer protocol. Refused if another node has joined since. */
  raiseProtocol: { protocol: s.integer(6), members: s.list(s.nodeId) },
  addMember: {
    /** Null for a witness, which has no server. */
    systemIdentifier: v.nullable(s.text),
    /** The server's major version; null or absent for a witness. */
    serverMajor: s.optional(v.nullable(s.integer(1))),
    member: newMemberSchema,
  },
  updateMember: { member: memberSchema },
  /** With `keepsCredentials`, a rotation becomes due. */
  removeMember: { id: s.nodeId, keepsCredentials: s.optional(v.boolean()) },
  createJoinToken: { hash: s.name, expiresMs: s.millis, uses: s.integer(1), seal: s.optional(s.name) },
  claimJoinToken: { hash: s.name, machine: s.name, node: s.name },
  revokeJoinToken: { hash: s.name },
  begin: {
    from: v.nullable(s.token),
    reason: reasonSchema,
    target: v.nullable(s.nodeId),
    waitLsn: v.nullable(s.lsn),
    allowDataLoss: v.boolean(),
    text: s.text,
  },
  promote: {
    token: s.token,
    node: s.nodeId,
    /** Token of the chosen node's position. */
    parent: v.nullable(s.token),
    lsn: s.lsn,
    /** The node is an adopted database that started outside recovery at `lsn`. */
    adopted: s.optional(v.boolean()),
    /** The loss from the tenure that this promotion ends; absent if there was no primary. */
    loss: s.optional(lossSchema),
    /** Begins a change to this synchronous set, as `beginSetChange` does. */
    set: s.optional(syncSetSchema),
    /** See `Promotion.interim`. */
    interim: s.optional(v.boolean()),
    /** An operator has accepted a loss, and nothing proves that the node has every commit. */
    mayLoseCommits: s.optional(v.boolean()),
    text: s.text,
  },
  grant: { token: s.token },
  /**
   * The promoted node has written its marker. Its switch point is known, and others may follow it before it is
   * writable.
   */
  marked: { token: s.token, timeline: s.integer(1), forkLsn: s.lsn },
  opened: { token: s.token, timeline: s.integer(1), forkLsn: s.lsn, sawParent: s.optional(v.boolean()) },
  release: { token: s.token, shutdownLsn: v.nullable(s.lsn), text: s.text },
  /**
   * A replaced primary has returned and replayed all its WAL, and reports the part that is not in the cluster's
   * history.
   */
  loss: {
    /** The promotion at which the histories diverge. */
    token: s.token,
    /** The tenure of `node` that ended there. */
    lost: s.token,
    node: s.nodeId,
    fromLsn: s.lsn,
    endLsn: s.lsn,
    /** The number of committed transactions lost, or null if they could not be counted. */
    transactions: v.nullable(s.counter),
  },
  /** Starts a switchover. The name is stored in the Raft log, so it cannot change. */
  handover: {
    from: s.token,
    target: v.nullable(s.nodeId),
    /** The reason for an automatic switchover; absent if an operator requested it. */
    why: s.optional(s.text),
    drain: s.optional(drainSchema),
    /** The step of an operation that requests it. */
    step: s.optional(stepIdSchema),
    /** Nobody has agreed to empty unlogged tables. From protocol 7 on. */
    keepsUnloggedRows: s.optional(v.boolean()),
  },
  demoteCluster: {
    from: s.token,
    upstream: upstreamSchema,
    successor: s.name,
    successorToken: s.optional(s.token),
    drain: s.optional(drainSchema),
  },
  setUpstream: {
    from: s.token,
    upstream: upstreamSchema,
    discardsHistory: v.boolean(),
    /** See `StandbyCluster.began`. */
    began: s.optional(s.token),
    text: s.text,
  },
  upstreamTimeline: {
    since: s.token,
    timeline: s.integer(1),
    followed: s.optional(upstreamIdentitySchema),
    /** The leader's token, if this is the history that the operator has accepted. */
    acceptedUnder: s.optional(s.token),
    failover: s.optional(upstreamFailoverSchema),
  },
  standbyLeader: { from: s.token, node: s.nodeId, text: s.text },
  promoteCluster: {
    from: s.token,
    node: s.nodeId,
    /** The upstream's last marker in the node's data. */
    marker: v.nullable(s.token),
    timeline: s.integer(1),
    lsn: s.lsn,
    planned: v.boolean(),
    text: s.text,
    fact: s.optional(factSchema),
  },
  cancelHandover: { from: s.token, text: s.text, fact: s.optional(factSchema) },
  schedule: {
    from: s.token,
    target: v.nullable(s.nodeId),
    dueMs: s.millis,
    due: s.text,
    drain: s.optional(drainSchema),
    /** As in `handover`. */
    keepsUnloggedRows: s.optional(v.boolean()),
  },
  unschedule: {},
  permitRestart: { token: s.token, shutdownLsn: s.lsn },
  claimRestart: { token: s.token, shutdownLsn: s.lsn, claim: s.name },
  /** Adds a line to the history and changes nothing else. */
  notice: { text: s.text, fact: s.optional(factSchema) },
  /** From the holder of `token`. A non-empty `text` is added to the history. */
  recordSlots: { token: s.token, record: slotRecordSchema, text: s.text },
  recordArchive: { token: s.token, record: v.nullable(archiveRecordSchema) },
  /** From the holder of `token`. Needs protocol 7. */
  recordCollations: { token: s.token, collations: collationsSchema },
  /** The scheduled switchover is due. `missed` means that it is too late to start. */
  startScheduled: { from: s.token, missed: v.boolean() },
  pause: { paused: v.boolean() },
  maintenance: { id: s.nodeId, on: v.boolean() },
  /** Replaces the cluster configuration if it is still at version `base`. */
  configure: { base: s.counter, document: documentSchema, summary: s.text },
  settings: { leaseMs: s.integer(1) },
  /** The holder of `token` confirms that its lease is, and will stay, within the duration set by entry `setAt`. */
  settleLease: { token: s.token, setAt: s.counter },
  /** An operator changes the options of a recruit in progress. */
  amendRecruit: { token: s.token, target: v.nullable(s.nodeId), allowDataLoss: v.boolean(), text: s.text },
  /**
   * `async` ends the guarantee at once, before any list is relaxed. `quorum` takes effect only at `settleSetChange`.
   */
  durabilityMode: { mode: modeSchema },
  /**
   * Step 1 of a set change: elections now use the union and the smaller k. It is valid while a primary is granted or
   * writable. A change in progress is redirected to the new target.
   */
  beginSetChange: {
    token: s.token,
    version: s.counter,
    members: s.list(s.nodeId),
    acks: s.counter,
    /** The set has standbys whose tags exclude them, because no others can satisfy a quorum rule. */
    despiteTags: s.optional(v.boolean()),
    text: s.text,
  },
  /**
   * Step 3, by the primary: the target's list is in force everywhere in its server, and a record that was written after
   * that, at `lsn`, is flushed by k of the target.
   */
  settleSetChange: { token: s.token, version: s.counter, lsn: s.lsn },
  stopCluster: {
    step: stepIdSchema,
    drain: s.optional(plannedDrainSchema),
    awaitsReplay: v.boolean(),
    isForced: v.boolean(),
  },
  leaseEnded: { operation: s.integer(1) },
  /** Also completes the step. */
  commitGeneration: {
    step: stepIdSchema,
    /** The holder that becomes the primary. */
    opener: s.nodeId,
    holders: s.list(s.nodeId),
    ...stagedDataSchema.entries,
    text: s.text,
  },
  startOperation: { id: s.integer(1), plan: planSchema, requestedBy: s.text },
  cancelOperation: { id: s.integer(1), requestedBy: s.text },
  beginStep: { step: stepIdSchema, baseline: s.jsonObject },
  completeStep: { step: stepIdSchema, report: stepReportSchema },
  /** Without a failure, this completes a cancellation. */
  abortOperation: { step: stepIdSchema, failure: v.nullable(failureSchema) },
};

export const outcomeSchema = s.variant("ok", [
  s.openObject({ ok: v.literal(true), nodeId: s.optional(s.nodeId), token: s.optional(s.token) }),
  s.openObject({ ok: v.literal(false), code: s.longText, message: s.longText }),
]);
export type Outcome = s.Infer<typeof outcomeSchema>;
