/** The replicated state. It is plain data, because snapshots store it as JSON. */

import * as v from "valibot";
import { collationsSchema } from "../values/collations.js";
import * as s from "../values/schema.js";
import type { Token } from "../values/token.js";
import { clusterConfigSchema } from "./config.js";
import { durabilitySchema, noDurability } from "./durability.js";
import { clusterStopSchema, generationSchema } from "./generation.js";
import { joinTokenSchema, memberSchema } from "./member.js";
import { operationSchema, stepIdSchema } from "./operations/record.js";
import { drainSchema, restartPermitSchema, scheduledSchema } from "./planned.js";
import { lossSchema, phaseSchema, promotionSchema } from "./promotion.js";
import { archiveRecordSchema, slotRecordSchema } from "./retention.js";
import { demotionSchema, originSchema, standbyClusterSchema } from "./standby.js";

/** What decisions need to know of an entry, apart from its kind. */
export const factSchema = s.variant("kind", [
  /** Why a switchover was canceled. */
  s.object({ kind: v.picklist(["drainTimeout", "canceledByOperator"]) }),
  /** A standby cluster was promoted, with all of the upstream's WAL or by force. */
  s.object({ kind: v.picklist(["plannedSwap", "upstreamLoss"]) }),
  s.object({ kind: v.literal("canceledRestart"), node: s.name }),
  /** The entry says whether and where the node keeps its diverged WAL. */
  s.object({ kind: v.literal("keptWal"), node: s.name, fromLsn: s.lsn }),
  /** A restore may be unable to pass some WAL. `problem` is the entry's text without its advice. */
  s.object({ kind: v.literal("archiveGap"), problem: s.text, damagedAfter: s.optional(s.lsn) }),
  /** Writes were interrupted without a change of primary. Recorded from protocol 7 on. */
  s.object({ kind: v.literal("outage") }),
]);
export type HistoryFact = s.Infer<typeof factSchema>;

const historyEntrySchema = s.object({
  index: s.counter,
  /** The proposer's wall-clock time, for display only. */
  atMs: s.millis,
  kind: s.text,
  token: v.nullable(s.token),
  node: v.nullable(s.text),
  /** A sentence for the operator. */
  text: s.text,
  loss: s.optional(lossSchema),
  fact: s.optional(factSchema),
});
export type HistoryEntry = s.Infer<typeof historyEntrySchema>;

/** Each feature adds its own field. */
export interface ControlState extends CoreState {
  /** By the name of a feature's field: the entry at which that field ends on this node. No snapshot has this. */
  readonly unapplied?: Readonly<Record<string, Unapplied>>;
}

/** See consensus/feature-entries.ts. */
export interface Unapplied {
  readonly index: number;
  readonly type: string;
  /** What the feature's code threw. */
  readonly cause: unknown;
}

export const coreStateSchema = s.object({
  format: v.literal(1),
  /** A version of the peer protocol that every member speaks. It is absent or too low in an older cluster, so ask `protocolOf`. */
  protocol: s.optional(s.integer(2)),
  clusterId: s.text,
  /** This and `serverMajor` are those of the current generation. */
  systemIdentifier: s.text,
  serverMajor: s.counter,
  /** Absent until the first restore or upgrade. */
  generation: s.optional(generationSchema),
  stop: s.optional(clusterStopSchema),
  /** D of the lease protocol; the committed value counts, not a node's setting. */
  leaseMs: s.counter,
  /** The index of the entry that set `leaseMs`. */
  leaseSetAt: v.optional(s.counter, 0),
  /**
   * The largest D that the holder of `lastGranted` may still be using, since it renews with the longer D until it
   * applies a shorter one. Grants wait for this value. It returns to `leaseMs` at the holder's `settleLease` or at the
   * next grant.
   */
  leaseCeilingMs: s.counter,
  nextNodeId: s.nodeId,
  members: s.list(memberSchema),
  phase: phaseSchema,
  /** Token of the promotion in progress or in force; null only when empty. */
  current: v.nullable(s.token),
  promotions: s.list(promotionSchema),
  lastGranted: v.nullable(s.object({ token: s.token, holder: s.nodeId })),
  /** The newest token that its holder has released. A grant need not wait for its lease to expire. */
  released: v.nullable(s.object({ token: s.token, shutdownLsn: v.nullable(s.lsn) })),
  /** A planned switchover in progress: the holder of `from` checkpoints, fences, stops and releases. */
  handover: v.nullable(
    s.object({
      from: s.token,
      target: v.nullable(s.nodeId),
      atIndex: s.counter,
      drain: s.optional(drainSchema),
      demotion: s.optional(demotionSchema),
      step: s.optional(stepIdSchema),
      /** The cluster itself has requested it, for room or for the preferred site. Recorded from protocol 6 on. */
      isAutomatic: s.optional(v.boolean()),
      /** It is canceled if unlogged tables have rows. */
      keepsUnloggedRows: s.optional(v.boolean()),
    }),
  ),
  /** Present in a standby cluster. The phase is then steady, and `current` names no promotion. */
  standby: s.optional(standbyClusterSchema),
  /** Present in a former standby cluster. */
  origin: s.optional(originSchema),
  /** Added to the Raft term in new tokens, so that they are newer than the markers of a former upstream. */
  termOffset: s.optional(s.counter),
  /** Only members of 0.9.0 read this. Their default lag limit is a size without it. */
  limitsLagByTime: s.optional(v.boolean()),
  paused: v.boolean(),
  /** A scheduled switchover from the promotion `from`. It is dropped when another node becomes writable. */
  scheduled: s.optional(scheduledSchema),
  /** The newest permit, which is void unless its token is current. Absent until a primary first restarts in place. */
  restartPermit: s.optional(restartPermitSchema),
  durability: v.optional(durabilitySchema, noDurability),
  /** Members to remove once they have left the durability set. */
  leaving: v.optional(s.list(s.nodeId), []),
  /** IDs of the clusters that this one replaced through force-quorum. Their nodes must stop. */
  superseded: v.optional(s.list(s.name), []),
  /** When an operator last accepted that commits may be lost. Data with only older markers may lack them. */
  lossAcceptedAt: s.optional(s.token),
  /** Absent until the cluster configuration is first changed. */
  config: s.optional(clusterConfigSchema),
  /** Absent until the first one is created. */
  joinTokens: s.optional(s.list(joinTokenSchema)),
  /** Absent until a primary has a replication slot to carry. */
  slots: s.optional(slotRecordSchema),
  /** Absent unless the primary has archive_mode = on. */
  archive: s.optional(archiveRecordSchema),
  /** Those of the last primary that has recorded them, which it does from protocol 7 on. */
  collations: s.optional(collationsSchema),
  /** The newest operations, oldest first. Absent until the first one starts. */
  operations: s.optional(s.list(operationSchema)),
  history: s.list(historyEntrySchema),
});
export type CoreState = s.Infer<typeof coreStateSchema>;

/** The token that the log entry at this place creates. */
export function tokenAt({ termOffset = 0 }: Pick<ControlState, "termOffset">, { term, index }: Token): Token {
  return { term: term + termOffset, index };
}

export function emptyControlState(): ControlState {
  return {
    format: 1,
    clusterId: "",
    systemIdentifier: "",
    serverMajor: 0,
    leaseMs: 3000,
    leaseSetAt: 0,
    leaseCeilingMs: 3000,
    nextNodeId: 1,
    members: [],
    phase: { kind: "empty" },
    current: null,
    promotions: [],
    lastGranted: null,
    released: null,
    handover: null,
    paused: false,
    durability: noDurability,
    leaving: [],
    superseded: [],
    history: [],
  };
}
