/** What each node tells the others about itself, outside the Raft log. */

import * as v from "valibot";
import { modeSchema } from "../state/durability.js";
import { scheduledRestartSchema } from "../state/planned.js";
import { collationsSchema } from "../values/collations.js";
import type { Finding } from "../values/findings.js";
import { flagNames, type NodeFacts } from "../values/node-facts.js";
import * as s from "../values/schema.js";

const finite = v.pipe(v.number(), v.finite());
/** True or absent. */
const flag = s.optional(v.literal(true));

const factsSchema: s.Schema<NodeFacts> = s.openObject({
  ...v.entriesFromList(flagNames, flag),
  closedPorts: s.optional(s.list(s.nodeId)),
  cannotReplicateFrom: s.optional(s.list(s.nodeId)),
  undialed: s.optional(s.list(s.longText)),
  damagedSources: s.optional(s.list(s.longText)),
  cannotSendTo: s.optional(s.list(s.nodeId)),
} satisfies Record<keyof NodeFacts, unknown>);

/** The part of each finding that other nodes get. */
export const findingsSchema: s.Schema<readonly Finding[]> = s.list(
  s.openObject({
    check: s.longText,
    level: v.picklist(["error", "warning", "unknown"]),
    subject: s.longText,
    blocks: s.list(s.longText),
    peer: s.optional(s.nodeId),
    problem: s.longText,
    fix: s.longText,
    publicProblem: s.optional(s.longText),
    facts: s.optional(factsSchema),
  }),
);

/** What a primary is doing to prepare a switchover. */
const switchoverSchema = s.openObject({
  text: s.longText,
  /** True once poolers should pause. */
  draining: v.boolean(),
});
export type SwitchoverProgress = s.Infer<typeof switchoverSchema>;

/** A replication slot that pg_replica does not manage, and that stays on its server when the primary changes. */
const foreignSlotSchema = s.openObject({
  name: s.longText,
  kind: v.picklist(["physical", "logical"]),
  /** True if the slot is inactive and retains WAL. */
  isIdle: v.boolean(),
});
export type ForeignSlot = s.Infer<typeof foreignSlotSchema>;

/** A position up to which a node has reported WAL on its disk. */
const reachedSchema = s.openObject({
  /** The token of the last marker that the node had replayed or written. */
  token: s.token,
  timeline: s.counter,
  lsn: s.lsn,
});
export type Reached = s.Infer<typeof reachedSchema>;

/** Why the holder of `token` cannot open yet, when promoting another node would not help. */
const promotionWaitSchema = s.openObject({
  token: s.token,
  /** The cause and, if an operator has to act, the remedy. */
  reason: s.longText,
  /** Set while PostgreSQL works on the promotion, so that the wait will end by itself. */
  isAdvancing: s.optional(v.boolean()),
});
export type PromotionWait = s.Infer<typeof promotionWaitSchema>;

/** Where the WAL of a node ends, as of one election. No commit that the node has confirmed or acknowledged is beyond that. */
const walBoundSchema = s.openObject({
  /** The token of the election. */
  election: s.token,
  /** The promotion whose primary wrote the last of this WAL. */
  token: s.token,
  timeline: s.counter,
  lsn: s.lsn,
  /** As in a report. */
  isUnverified: flag,
});
export type WalBound = s.Infer<typeof walBoundSchema>;

/** WAL that an agent hands to standbys. */
const walOfferSchema = s.openObject({
  token: s.token,
  timeline: s.counter,
  /** The end of the last complete record. */
  endLsn: s.lsn,
  /** True if it was read when no backend could run again. */
  isFinal: flag,
  /** Always sent, because a standby of 0.9.0 opens no stream without it. */
  canStream: flag,
});
export type WalOffer = s.Infer<typeof walOfferSchema>;

/** What one agent has heard of the commits of the primary of `token` (`commit-history.ts`). The times are by that agent's clock. */
const sightingSchema = s.openObject({
  token: s.token,
  marks: s.list(s.openObject({ lsn: s.lsn, afterMs: finite, byMs: finite })),
  workedMs: finite,
  /** True if the agent heard that primary until shortly before the failover began. */
  isUntilOutage: v.boolean(),
});
export type Sighting = s.Infer<typeof sightingSchema>;

/** A data node's progress with the cluster configuration. */
const configStatusSchema = s.openObject({
  /** The last version that its agent has applied. */
  version: s.counter,
  /** Present if the server did not start with the configuration and fell back to earlier settings. */
  failed: s.optional(v.boolean()),
});
export type ConfigStatus = s.Infer<typeof configStatusSchema>;

/** The status that each node sends to its peers several times per lease. Features add their fields to this interface. */
export interface Gossip extends CoreGossip {}

const serverStateSchema = v.picklist([
  "starting",
  "running",
  "streaming",
  "catching up",
  "in recovery",
  "promoting",
  "stopping",
  "stopped",
  "rejoining",
  "cloning",
  /** This node is no longer a member. Its server remains a standby without an upstream. */
  "removed",
  "unreachable",
]);
export type ServerState = s.Infer<typeof serverStateSchema>;

export const coreGossipSchema = s.openObject({
  id: s.nodeId,
  name: s.longText,
  /** The sender's wall-clock time, for display only. */
  atMs: finite,
  agentVersion: s.longText,
  role: v.picklist(["primary", "standby", "promoting", "stopped"]),
  state: serverStateSchema,
  timeline: v.nullable(s.counter),
  receiveLsn: v.nullable(s.lsn),
  replayLsn: v.nullable(s.lsn),
  /** Primary: current write position. */
  writeLsn: v.nullable(s.lsn),
  /** From a primary: where its last commit ends, which may be past `writeLsn`. */
  commitLsn: s.optional(s.lsn),
  /** Present if the primary's disk has the WAL up to `commitLsn`. Absent before 0.10.0. */
  isCommitFlushed: flag,
  /** The start of the oldest WAL that this server retains. */
  oldestLsn: s.optional(v.nullable(s.lsn)),
  /** Token of the last marker replayed or written. */
  token: v.nullable(s.token),
  upstream: v.nullable(s.longText),
  /** From a standby leader: the last known position of the upstream. */
  upstreamLsn: s.optional(s.lsn),
  /** Present if the upstream has not confirmed that position at the last attempt. */
  upstreamLost: flag,
  /** Present while this standby's restore_command is in effect. */
  readsArchive: flag,
  /** In a standby cluster: this node's WAL conflicts with the standby leader's. */
  diverged: flag,
  pendingRestart: v.boolean(),
  /** The names of the settings that need a restart. */
  pendingSettings: s.optional(s.list(s.longText)),
  /** The programs that were updated since this node started. Absent if there are none. */
  replacedPrograms: s.optional(s.list(s.longText)),
  /** The running release of PostgreSQL, such as "15.18". Absent without a server. */
  serverVersion: s.optional(s.longText),
  /** True if replay is paused until a restart, because the primary has a higher max_connections or similar limit. */
  mustRestart: s.optional(v.boolean()),
  /** Present while this standby awaits its turn for an automatic re-clone. */
  wantsCopy: flag,
  /** True once the server, or a witness, has been told to stop, and while a vote-only agent awaits its turn to exit. */
  stopping: s.optional(v.boolean()),
  /** Why the agent is stopping a server that will start again. It is only shown. Absent before 0.10.0. */
  stopsFor: s.optional(v.picklist(["restart", "switchover", "reinit"])),
  /** From a primary that is restarting in place: how much longer the leader should wait for it. */
  restartWaitMs: s.optional(s.counter),
  /** From a standby that has just started and has unlogged tables: the primary may have been stopped cleanly. Absent before 0.10.0. */
  awaitsPrimary: flag,
  /**
   * Overrules `awaitsPrimary`. The sender saw the primary go silent without a shutdown, or is that primary and has no restart to
   * claim. Absent before 0.11.0.
   */
  primaryCannotResume: flag,
  scheduledRestart: s.optional(scheduledRestartSchema),
  applied: s.counter,
  lease: v.nullable(s.openObject({ token: s.token, remainingMs: finite })),
  /** From this promotion's primary: its server has exited, at `writeLsn` if known. */
  endOf: s.optional(v.nullable(s.token)),
  /** This node's `pg_replica.failover_delay`, or 0 if it is a primary that cannot continue. */
  failoverDelayMs: s.optional(s.counter),
  /** How long an election waits for this node's server if only it may have some commits. */
  crashWaitMs: s.optional(s.counter),
  /** From the last primary while it has no lease: its WAL files hold no commit under `token` that ends after `lsn`. */
  lastCommit: s.optional(
    s.openObject({
      token: s.token,
      lsn: s.lsn,
      /** The sender accepts no confirmation of a renewal that it sent before this entry was committed. */
      heardOf: s.optional(s.counter),
    }),
  ),
  /** From the last primary: it has acknowledged commits under this token without flushing them. */
  unflushedUnder: s.optional(s.token),
  /** During an election without the quorum guarantee, for the lag limit. Absent before 0.10.0. */
  sighting: s.optional(sightingSchema),
  /** From a node that cannot report a position yet. */
  walBound: s.optional(walBoundSchema),
  /** From a standby whose server is down: where its WAL files end. It is no bound, because the server may stream again. */
  stoppedAt: s.optional(walBoundSchema),
  /** From a standby: WAL that others may fetch during this election. It proves nothing about any commit. */
  standbyOffer: s.optional(s.openObject({ election: s.token, offer: walOfferSchema, isForAll: flag })),
  /** Sent with `lastCommit` if the peers are authenticated. */
  walOffer: s.optional(walOfferSchema),
  /** From a standby: how far it has written the offered WAL. */
  handedLsn: s.optional(s.lsn),
  /** From the last primary: the standbys that alone may have a change that it has streamed. Absent if unknown. */
  reliedOn: s.optional(s.list(s.counter)),
  /** True if this primary has logical slots that its standbys should synchronize (PostgreSQL 17). */
  failoverSlots: s.optional(v.boolean()),
  foreignSlots: s.optional(s.list(foreignSlotSchema)),
  /** This node's `pg_replica.synchronous`; absent if not reported. */
  synchronous: s.optional(modeSchema),
  /** The Raft leader's description of what the cluster is waiting for, or an empty string. */
  waitingFor: s.optional(s.longText),
  /** Sent with a `waitingFor`: true if an open primary's commits wait for standbys. */
  commitsWait: s.optional(v.boolean()),
  /** From a primary on which a commit has waited some seconds for standbys. It is only shown. Absent before 0.10.0. */
  commitsStalled: flag,
  /** The WAL receiver is connected, but is stopped or hangs on the disk, so it confirms nothing. */
  isReceiverStuck: flag,
  /** Sent by a lease holder that is running `pre_promote`, ending recovery slowly or in need of a repair. */
  promotionWait: s.optional(promotionWaitSchema),
  switchover: s.optional(switchoverSchema),
  /** `Generation.token`, as applied on this node. */
  generation: s.optional(s.token),
  /** From a blocked agent: why the server is kept down. */
  held: s.optional(s.longText),
  /** From a blocked agent: the operation for which this node may have staged data. */
  stagedFor: s.optional(s.counter),
  /** What a task of an operation is doing on this node. */
  task: s.optional(s.longText),
  /** Absent if not reported. */
  collations: s.optional(collationsSchema),
  /** From a standby: libraries among `collations` on which it has found no index to depend. Absent before 0.11.0. */
  unusedLibraries: s.optional(s.list(s.longText)),
  /** Absent before the first check. */
  readiness: s.optional(s.openObject({ findings: findingsSchema, hbaRevision: s.counter })),
  /** Present with `readiness`. Decisions read these, and never its findings. */
  facts: s.optional(factsSchema),
  /** `digest` changes with the node's parameters and rules. Absent without a server. */
  config: s.optional(s.openObject({ ...configStatusSchema.entries, digest: s.longText })),
  /** Free space on the WAL volume beyond this node's reserve; absent or null if not reported. */
  walRoomBytes: s.optional(v.nullable(finite)),
  /** From a standby that lacks, or may lack, a recorded slot or unarchived WAL. Absent before 0.10.0. */
  lacksRetainedWal: flag,
  /** Set by a primary whose server does not answer its probes. The other nodes then test their storage. */
  unresponsive: s.optional(v.boolean()),
  /** True if that test has just succeeded. Undefined without a running server. */
  storageVerified: s.optional(v.boolean()),
  /** The volumes that are absent or outdated on this node: tablespace OIDs, "data" and "pg_wal". */
  missingVolumes: s.optional(s.list(s.longText)),
  /** Whether automatic failover is paused as of `applied`. */
  paused: s.optional(v.boolean()),
  /** The members whose gossip has not arrived for a lease. */
  unheard: s.optional(s.list(s.nodeId)),
  /**
   * From a standby that has had no WAL from the primary of `token` for `pg_replica.unresponsive_timeout`: the members
   * whose servers it has connected to since.
   */
  stalled: s.optional(s.openObject({ token: s.token, reaches: s.list(s.nodeId) })),
  /** From a primary whose WAL reaches no standby, while its own address is in doubt. */
  doubtsAddress: flag,
  /** From a primary that nobody can connect to: the members whose servers it connects to. */
  unreachable: s.optional(s.openObject({ token: s.token, reaches: s.list(s.nodeId) })),
  /** The progress of a rewind or re-clone; absent if there is none or it is unknown. */
  rejoinPercent: s.optional(s.counter),
  /** The recipient's last position as known to the sender. It is sent to a member that has just connected. */
  youReached: s.optional(reachedSchema),
});
export type CoreGossip = s.Infer<typeof coreGossipSchema>;
