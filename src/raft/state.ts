/**
 * The mutable state of one node, shared by the files of this layer, and the few operations all of them need. Everything is
 * synchronous: between reading (role, term) and using them nothing else can run (R29).
 */
import { isVoter } from "./configuration.js";
import { invariant } from "./errors.js";
import { RaftLog } from "./log.js";
import type { Progress } from "./progress.js";
import type {
  HardState,
  LogIndex,
  Message,
  Millis,
  NodeId,
  RaftOptions,
  ReadState,
  Ready,
  Role,
  Snapshot,
  Term,
} from "./types.js";

export type MessageOf<Type extends Message["type"]> = Extract<Message, { type: Type }>;

/** The Ready that the caller is working on, and what its completion proves. */
export interface InFlight {
  readonly ready: Ready;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly snapshot: Snapshot | null;
  readonly appliedTo: LogIndex;
  /** The term in which this node's vote for itself becomes durable; 0 when it does not carry one (R4). */
  readonly selfVoteTerm: Term;
  /** True if the write carries a new term or vote. */
  readonly changesVote: boolean;
  /** On a leader: the first tick at which this write kept a committed entry from being applied (R28). */
  blocksApplySinceMs: Millis | null;
}

export interface PendingRead {
  readonly sequence: number;
  /** 0 for a local request. Otherwise the follower that forwarded it, and that follower's request ID. */
  readonly from: NodeId;
  readonly requestId: number;
  /** 0 while the term has not committed anything yet (R54). */
  index: LogIndex;
}

export class NodeState {
  readonly id: NodeId;
  options: RaftOptions;
  readonly log: RaftLog;

  term: Term;
  vote: NodeId | 0;
  role: Role = "follower";
  leader: NodeId | 0 = 0;
  /** Last time given by the caller; meaningless until `started`. */
  now: Millis = 0;
  started = false;
  /** The value last handed to the caller. */
  emitted: HardState;

  // Elections.
  electionTimeoutMs: Millis = 0;
  electionDeadlineMs: Millis = 0;
  /** When the timings last changed. Silence is measured against the new timings only from then on. */
  retimedAtMs: Millis = Number.NEGATIVE_INFINITY;
  leaderContactMs: Millis = 0;
  stickinessWaived = false;
  /** The number of short election timers remaining after the connection to the leader closed. */
  shortTimersLeft = 0;
  /** When this node last became a pre-candidate from another role. */
  preVoteSinceMs: Millis = 0;
  readonly votes = new Map<NodeId, boolean>();
  selfVotePending = false;
  grantedElapsedMs: Millis = Number.MAX_SAFE_INTEGER;
  /** Local time of the last leader message this node acknowledged (reference 4.2); unused while it leads. */
  lastAckMs: Millis = 0;
  startedAtMs: Millis = 0;
  /** True once every voter has been seen campaigning since the start, which ends the restart grace period. */
  hasHeardAllVoters = false;
  /** The latest vote request from each node during the restart grace period, to be handled when it ends. */
  readonly earlyPreVotes = new Map<NodeId, MessageOf<"PreVote">>();
  /** If not 0, the index at which a peer reports that this node was removed (R38). */
  removedAt: LogIndex = 0;
  /** What this node knows of its peers' disks, whatever its role (R51). */
  readonly remembered = new Map<NodeId, PeerMemory>();
  /** When this node last gave up a pre-vote in favor of another node's. */
  yielded: { readonly term: Term; readonly atMs: Millis } | null = null;

  // Leading.
  /** Ascending by id, without this node. */
  peers: Progress[] = [];
  readonly peerById = new Map<NodeId, Progress>();
  termStartIndex: LogIndex = 0;
  electedAtMs: Millis = 0;
  electionElapsedMs: Millis = 0;
  /** When the next heartbeat is due. A pre-candidate uses it to repeat its requests. */
  heartbeatDeadlineMs: Millis = 0;
  /** True while heartbeats are queued for the next Ready. No more are queued until then (R28). */
  heartbeatQueued = false;
  uncommittedBytes = 0;
  /** True if there were proposals since the last Ready. They are sent with the next, in one append per follower. */
  appendsDue = false;
  transferTarget: NodeId | 0 = 0;
  transferDeadlineMs: Millis = 0;
  transferSent = false;

  // Reads.
  readSequence = 0;
  pendingReads: PendingRead[] = [];
  /** Follower: requests that were forwarded to the leader of this term. */
  readonly forwardedReads = new Set<number>();
  nextRequestId = 0;

  // Outputs.
  messages: Message[] = [];
  messagesAfterPersist: Message[] = [];
  readStates: ReadState[] = [];
  inFlight: InFlight | null = null;
  /** When the Ready in flight was handed out. */
  inFlightSinceMs: Millis = 0;

  constructor(options: RaftOptions) {
    const { hardState } = options.initial;
    this.id = options.id;
    this.options = options;
    this.log = new RaftLog(options.initial);
    this.term = hardState.term;
    this.vote = hardState.vote;
    this.emitted = { term: this.term, vote: this.vote, commit: this.log.commit };
  }

  /** Adopts the caller's time. */
  observe(now: Millis): void {
    invariant(Number.isFinite(now), `time ${now} is not a number`);
    if (this.started) {
      invariant(now >= this.now, `time went back from ${this.now} to ${now}`);
      this.now = now;
      return;
    }
    // Promises made before the restart are unknown, so assume that one was made just now (R57).
    this.started = true;
    this.now = now;
    this.startedAtMs = now;
    this.lastAckMs = now;
    this.drawElectionTimer();
  }

  /** Draws a new randomised timeout in [E, 2E) (R25), or a short one after the leader's connection ended. */
  drawElectionTimer(): void {
    const { electionTimeoutMs, heartbeatIntervalMs, random } = this.options;
    this.electionTimeoutMs = electionTimeoutMs + Math.floor(random() * electionTimeoutMs);
    let wait = this.electionTimeoutMs;
    if (this.shortTimersLeft > 0) {
      this.shortTimersLeft -= 1;
      // The number of short timers is limited, so slow elections fall back to full timeouts.
      wait = Math.min(wait, heartbeatIntervalMs + Math.floor(random() * 2 * heartbeatIntervalMs));
    }
    this.electionDeadlineMs = this.now + wait;
  }

  /** Whole milliseconds since this node acknowledged a leader's message; rounded down, which is the safe side. */
  elapsedSinceAck(): Millis {
    return this.role === "leader" ? 0 : Math.floor(this.now - this.lastAckMs);
  }

  /** The no-op of this leader's term is committed. */
  termCommitted(): boolean {
    return this.role === "leader" && this.log.commit >= this.termStartIndex;
  }

  /** True if the Ready in flight has been outstanding for a heartbeat interval. */
  isWriteStalled(): boolean {
    return this.inFlight !== null && this.now - this.inFlightSinceMs >= this.options.heartbeatIntervalMs;
  }

  /**
   * Returns true if this node may campaign (R26). It must be a voter in its latest configuration or, if that is not
   * known to be committed, in the committed one, because the latest may never have reached any other node.
   */
  promotable(): boolean {
    const { log } = this;
    if (log.unstableSnapshot !== null || this.removedAt !== 0) return false;
    if (isVoter(log.config, this.id)) return true;
    return log.configIndex > log.commit && isVoter(log.committedConfig, this.id);
  }

  send(message: Message): void {
    this.messages.push(message);
  }

  /** Queues a message to be sent once all state changes so far are durable (R1). */
  sendAfterPersist(message: Message): void {
    this.messagesAfterPersist.push(message);
  }
}

export interface PeerMemory {
  term: Term;
  index: LogIndex;
}
