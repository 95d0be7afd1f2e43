/** The entries of the Raft log. `consensus/state.ts` applies them. */

import type { LogIndex, Millis, NodeId } from "../../raft/types.js";
import type { UpstreamIdentity } from "../types.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import type { ConfigDocument } from "./config.js";
import type { HistoryFact } from "./control-state.js";
import type { Durability, SyncSet } from "./durability.js";
import type { GenerationCommand } from "./generation.js";
import type { Member } from "./member.js";
import type { OperationCommand, StepId } from "./operations/record.js";
import type { DrainOptions } from "./planned.js";
import type { FailoverReason, Loss } from "./promotion.js";
import type { ArchiveRecord, SlotRecord } from "./retention.js";
import type { Upstream, UpstreamFailover } from "./standby.js";

/** Commands in the Raft log (JSON in a data entry). Each is a compare-and-set at apply. */
export type Command = { readonly atMs: Millis; readonly by: string } & CommandBody;

export type CommandBody = Entries[keyof Entries];

/** Each feature adds its own. */
export interface Entries {
  readonly core: CoreEntry;
}

export type CoreEntry =
  | OperationCommand
  | GenerationCommand
  | {
      readonly type: "bootstrap";
      readonly clusterId: string;
      readonly systemIdentifier: string;
      readonly serverMajor: number;
      readonly leaseMs: Millis;
      readonly member: Omit<Member, "id">;
      /** See `ControlState.limitsLagByTime`. */
      readonly limitsLagByTime?: boolean;
      /** Founds a standby cluster. */
      readonly upstream?: Upstream;
      /** See `ControlState.protocol`. */
      readonly protocol?: number;
    }
  /** Each of `members` has announced this version of the peer protocol. Refused if another node has joined since. */
  | { readonly type: "raiseProtocol"; readonly protocol: number; readonly members: readonly NodeId[] }
  | {
      readonly type: "addMember";
      /** Null for a witness, which has no server. */
      readonly systemIdentifier: string | null;
      /** The server's major version; null or absent for a witness. */
      readonly serverMajor?: number | null;
      readonly member: Omit<Member, "id">;
    }
  | { readonly type: "updateMember"; readonly member: Member }
  /** With `keepsCredentials`, a rotation becomes due. */
  | { readonly type: "removeMember"; readonly id: NodeId; readonly keepsCredentials?: boolean }
  | {
      readonly type: "createJoinToken";
      readonly hash: string;
      readonly expiresMs: Millis;
      readonly uses: number;
      readonly seal?: string;
    }
  | { readonly type: "claimJoinToken"; readonly hash: string; readonly machine: string; readonly node: string }
  | { readonly type: "revokeJoinToken"; readonly hash: string }
  | {
      readonly type: "begin";
      readonly from: Token | null;
      readonly reason: FailoverReason;
      readonly target: NodeId | null;
      readonly waitLsn: Lsn | null;
      readonly allowDataLoss: boolean;
      readonly text: string;
    }
  | {
      readonly type: "promote";
      /** Begins a change to this synchronous set, as `beginSetChange` does. */
      readonly set?: SyncSet;
      /** See `Promotion.interim`. */
      readonly interim?: boolean;
      readonly token: Token;
      readonly node: NodeId;
      /** Token of the chosen node's position. */
      readonly parent: Token | null;
      readonly lsn: Lsn;
      /** The node is an adopted database that started outside recovery at `lsn`. */
      readonly adopted?: boolean;
      /** The loss from the tenure that this promotion ends; absent if there was no primary. */
      readonly loss?: Loss;
      readonly text: string;
    }
  | { readonly type: "grant"; readonly token: Token }
  /**
   * The promoted node has written its marker. Its switch point is known, and others may follow it before it is
   * writable.
   */
  | { readonly type: "marked"; readonly token: Token; readonly timeline: number; readonly forkLsn: Lsn }
  | {
      readonly type: "opened";
      readonly token: Token;
      readonly timeline: number;
      readonly forkLsn: Lsn;
      readonly sawParent?: boolean;
    }
  | { readonly type: "release"; readonly token: Token; readonly shutdownLsn: Lsn | null; readonly text: string }
  /**
   * A replaced primary has returned and replayed all its WAL, and reports the part that is not in the cluster's
   * history.
   */
  | {
      readonly type: "loss";
      /** The promotion at which the histories diverge. */
      readonly token: Token;
      /** The tenure of `node` that ended there. */
      readonly lost: Token;
      readonly node: NodeId;
      readonly fromLsn: Lsn;
      readonly endLsn: Lsn;
      /** The number of committed transactions lost, or null if they could not be counted. */
      readonly transactions: number | null;
    }
  | {
      /** Starts a switchover. The name is stored in the Raft log, so it cannot change. */
      readonly type: "handover";
      readonly from: Token;
      readonly target: NodeId | null;
      /** The reason for an automatic switchover; absent if an operator requested it. */
      readonly why?: string;
      readonly drain?: DrainOptions;
      /** The step of an operation that requests it. */
      readonly step?: StepId;
    }
  | {
      readonly type: "demoteCluster";
      readonly from: Token;
      readonly upstream: Upstream;
      readonly successor: string;
      readonly successorToken?: Token;
      readonly drain?: DrainOptions;
    }
  | {
      readonly type: "setUpstream";
      readonly from: Token;
      readonly upstream: Upstream;
      readonly discardsHistory: boolean;
      /** See `StandbyCluster.began`. */
      readonly began?: Token;
      readonly text: string;
    }
  | {
      readonly type: "upstreamTimeline";
      readonly since: Token;
      readonly timeline: number;
      readonly followed?: UpstreamIdentity;
      /** The leader's token, if this is the history that the operator has accepted. */
      readonly acceptedUnder?: Token;
      readonly failover?: UpstreamFailover;
    }
  | { readonly type: "standbyLeader"; readonly from: Token; readonly node: NodeId; readonly text: string }
  | {
      readonly type: "promoteCluster";
      readonly from: Token;
      readonly node: NodeId;
      /** The upstream's last marker in the node's data. */
      readonly marker: Token | null;
      readonly timeline: number;
      readonly lsn: Lsn;
      readonly planned: boolean;
      readonly text: string;
      readonly fact?: HistoryFact;
    }
  | { readonly type: "cancelHandover"; readonly from: Token; readonly text: string; readonly fact?: HistoryFact }
  | {
      readonly type: "schedule";
      readonly from: Token;
      readonly target: NodeId | null;
      readonly dueMs: Millis;
      readonly due: string;
      readonly drain?: DrainOptions;
    }
  | { readonly type: "unschedule" }
  | { readonly type: "permitRestart"; readonly token: Token; readonly shutdownLsn: Lsn }
  | { readonly type: "claimRestart"; readonly token: Token; readonly shutdownLsn: Lsn; readonly claim: string }
  /** From the holder of `token`. A non-empty `text` is added to the history. */
  | { readonly type: "recordSlots"; readonly token: Token; readonly record: SlotRecord; readonly text: string }
  | { readonly type: "recordArchive"; readonly token: Token; readonly record: ArchiveRecord | null }
  /** Adds a line to the history and changes nothing else. */
  | { readonly type: "notice"; readonly text: string; readonly fact?: HistoryFact }
  /** The scheduled switchover is due. `missed` means that it is too late to start. */
  | { readonly type: "startScheduled"; readonly from: Token; readonly missed: boolean }
  | { readonly type: "pause"; readonly paused: boolean }
  | { readonly type: "maintenance"; readonly id: NodeId; readonly on: boolean }
  /** Replaces the cluster configuration if it is still at version `base`. */
  | { readonly type: "configure"; readonly base: number; readonly document: ConfigDocument; readonly summary: string }
  | { readonly type: "settings"; readonly leaseMs: Millis }
  /** The holder of `token` confirms that its lease is, and will stay, within the duration set by entry `setAt`. */
  | { readonly type: "settleLease"; readonly token: Token; readonly setAt: LogIndex }
  /** An operator changes the options of a recruit in progress. */
  | {
      readonly type: "amendRecruit";
      readonly token: Token;
      readonly target: NodeId | null;
      readonly allowDataLoss: boolean;
      readonly text: string;
    }
  /**
   * `async` ends the guarantee at once, before any list is relaxed. `quorum` takes effect only at `settleSetChange`.
   */
  | { readonly type: "durabilityMode"; readonly mode: Durability["mode"] }
  /**
   * Step 1 of a set change: elections now use the union and the smaller k. It is valid while a primary is granted or
   * writable. A change in progress is redirected to the new target.
   */
  | {
      readonly type: "beginSetChange";
      readonly token: Token;
      readonly version: number;
      readonly members: readonly NodeId[];
      readonly acks: number;
      /** The set has standbys whose tags exclude them, because no others can satisfy a quorum rule. */
      readonly despiteTags?: boolean;
      readonly text: string;
    }
  /**
   * Step 3, by the primary: the target's list is in force everywhere in its server, and a record that was written after
   * that, at `lsn`, is flushed by k of the target.
   */
  | { readonly type: "settleSetChange"; readonly token: Token; readonly version: number; readonly lsn: Lsn };

export type Outcome =
  | { readonly ok: true; readonly nodeId?: NodeId; readonly token?: Token }
  | { readonly ok: false; readonly code: string; readonly message: string };
