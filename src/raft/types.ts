/**
 * The vocabulary of Raft: ids, log entries, configurations, messages and the surface that drives a node.
 *
 * This layer is pure. Time, randomness, storage and the network are injected: every input takes the caller's monotonic
 * time in milliseconds, and everything a node wants done comes out of {@link Ready}.
 *
 * Names follow Ongaro's dissertation (2014) and the field's common usage.
 */

import type { InferOutput } from "valibot";
import type * as shapes from "./shapes.js";

/** A safe integer >= 1, allotted by the replicated log to one (name, disk incarnation) and never reused. */
export type NodeId = number;
export type Term = number;
export type LogIndex = number;
/** Milliseconds of the caller's monotonic clock; the node asserts that it never regresses. */
export type Millis = number;

export type Configuration = InferOutput<typeof shapes.configuration>;
export type Entry = InferOutput<typeof shapes.entry>;
export type Snapshot = InferOutput<typeof shapes.snapshot>;
export type Holding = Readonly<InferOutput<typeof shapes.holding>>;
export type Message = Readonly<InferOutput<(typeof shapes.messages)[keyof typeof shapes.messages]>>;

export type ConfOp = { readonly type: "addVoter" | "addLearner" | "remove"; readonly id: NodeId };

/**
 * A membership change. "auto" uses a single-server change when the two configurations are adjacent and joint
 * consensus with auto-leave otherwise; "leave" leaves a joint configuration that was entered with "jointExplicit".
 */
export interface ConfChange {
  readonly transition: "auto" | "jointExplicit" | "leave";
  readonly ops: readonly ConfOp[];
}

export interface HardState {
  readonly term: Term;
  readonly vote: NodeId | 0;
  readonly commit: LogIndex;
}

/**
 * The state that storage returns at startup. `entries` are contiguous and follow `snapshot` (index 0 and term 0 if
 * there is none).
 */
export interface PersistentState {
  readonly hardState: HardState;
  readonly snapshot: Snapshot;
  readonly entries: readonly Entry[];
}

/** Unique per leader term: (term, sequence), made by the leader (dissertation 6.4). */
export interface ReadToken {
  readonly term: Term;
  readonly sequence: number;
}

export interface ReadState {
  readonly token: ReadToken;
  /** Everything up to here was committed when the read was asked for; serve once it is applied. */
  readonly index: LogIndex;
}

export interface Ready {
  readonly hardState?: HardState;
  /** Truncate from entries[0].index, then append. */
  readonly entries: readonly Entry[];
  readonly snapshot?: Snapshot;
  /** hardState (term or vote), entries or snapshot must be durable before `messagesAfterPersist` leave. */
  readonly mustSync: boolean;
  readonly messages: readonly Message[];
  readonly messagesAfterPersist: readonly Message[];
  readonly committedEntries: readonly Entry[];
  readonly readStates: readonly ReadState[];
}

/** Output that does not depend on the outstanding Ready; see {@link RaftNode.takeUnblocked}. */
export type Unblocked = Pick<Ready, "messages" | "readStates">;

export type ProposeResult =
  | { readonly ok: true; readonly term: Term; readonly index: LogIndex }
  | {
      readonly ok: false;
      readonly reason: "not-leader" | "transferring" | "busy" | "invalid";
      readonly message: string;
    };

export type Role = "follower" | "preCandidate" | "candidate" | "leader";

export interface Status {
  id: NodeId;
  role: Role;
  term: Term;
  vote: NodeId | 0;
  leader: NodeId | 0;
  commit: LogIndex;
  applied: LogIndex;
  firstIndex: LogIndex;
  lastIndex: LogIndex;
  lastTerm: Term;
  config: {
    voters: NodeId[];
    votersOutgoing: NodeId[];
    learners: NodeId[];
    learnersNext: NodeId[];
    autoLeave: boolean;
  };
  /** This node is a voter in `config`, or in the committed configuration, which returns if `config` is overwritten. */
  hasVote: boolean;
  progress: Array<{
    id: NodeId;
    match: LogIndex;
    next: LogIndex;
    state: "probe" | "replicate" | "snapshot";
    paused: boolean;
    recentActive: boolean;
  }>;
  /** The leader's own no-op of this term is committed: it may decide and serve reads. Always false on others. */
  termCommitted: boolean;
  /** When this node became leader of the current term (its own clock); 0 on others. */
  electedAtMs: Millis;
  /**
   * Leader only: the smallest `elapsedMs` among the granted votes that elected it and its own. A lease confirmed under
   * an earlier leader may still be running for leaseMs - electionElapsedMs after `electedAtMs`.
   */
  electionElapsedMs: Millis;
  /** Leader only: the latest time since which a majority has answered. */
  quorumContactMs: Millis;
  /**
   * If not 0, the index at which a peer reports that this node was removed. The node then does not campaign (R38).
   * Contact from a leader resets it.
   */
  removedAt: LogIndex;
}

export interface RaftNode {
  tick(now: Millis): void;
  step(message: Message, now: Millis): void;
  propose(data: Uint8Array, now: Millis): ProposeResult;
  proposeConfChange(change: ConfChange, now: Millis): ProposeResult;
  /** Starts a quorum round; its result comes in {@link Ready.readStates}. Leader: a fresh round; follower: forwarded. */
  readIndex(now: Millis): ReadToken;
  transferLeadership(to: NodeId, now: Millis): void;
  campaign(now: Millis): void;
  /**
   * The transport saw the connection to `peer` end. On a leader the peer's progress falls back to probing. On a
   * follower whose leader it is, leader stickiness is waived and the election timer shortened to one to three
   * heartbeat intervals: a killed leader process is replaced at once (liveness only; safety never rests on stickiness).
   */
  reportUnreachable(peer: NodeId): void;
  /**
   * The transport has a new connection to `peer`. A leader sends a heartbeat at once: if the peer saw the previous
   * connection close, its short timer could expire before the next regular heartbeat.
   */
  reportReachable(peer: NodeId, now: Millis): void;
  /** Changes the timings. A leader sends a heartbeat immediately. Timings affect only liveness, not safety. */
  retime(timings: Pick<RaftOptions, "electionTimeoutMs" | "heartbeatIntervalMs">, now: Millis): void;
  reportSnapshot(peer: NodeId, outcome: "installed" | "failed"): void;
  hasReady(): boolean;
  /** Returns the pending work. At most one Ready can be outstanding. */
  ready(): Ready;
  /**
   * Takes the output that need not wait for a stalled write, so that reads and lease renewals continue (R28). Null unless
   * a Ready has been outstanding for a heartbeat interval. The read states are already applied.
   */
  takeUnblocked(): Unblocked | null;
  /** Reports that everything in `ready` is durable and that its committed entries are applied. */
  advance(ready: Ready): void;
  /**
   * Gives the node the application's state at `upTo` (an applied index); the log before it can be dropped, except for a tail.
   * Returns the snapshot (configuration and term as of `upTo`) for the caller to store.
   */
  compact(upTo: LogIndex, data?: Uint8Array): Snapshot;
  status(): Status;
}

export interface RaftOptions {
  id: NodeId;
  electionTimeoutMs: number;
  heartbeatIntervalMs: number;
  /** Uniform in [0, 1); seeded and injected. */
  random: () => number;
  maxBytesPerAppend: number;
  maxInflightAppends: number;
  maxUncommittedBytes: number;
  initial: PersistentState;
  /**
   * How long a node withholds its vote after a start, unless its leader names the candidate. This gives a live leader
   * time to report what the node's disk must contain (R51). The default is 0; one election timeout is a good value.
   */
  restartGraceMs?: number;
}
