/** A model of PostgreSQL with the extension: WAL, recovery, promotion, the fence, orphaned backends and restarts. */

import type { InheritedList } from "../../../src/control/durability/inherited-list.js";
import type { SyncList } from "../../../src/control/state/durability.js";
import type { Token } from "../../../src/control/values/token.js";
import { compareTokens, tokensEqual } from "../../../src/control/values/token.js";
import type { NodeId } from "../../../src/raft/types.js";
import type { Stall } from "../conditions/agent-knobs.js";
import { foreverMs } from "../conditions/knobs.js";
import type { SimulatedNode } from "../machines/simulated-node.js";
import { DataPages } from "./pages.js";
import {
  connect,
  endSession,
  type Peer,
  type ReplicationNetwork,
  releaseWaiters,
  type ServerPhase,
  type Session,
  ship,
} from "./replication.js";
import { Retained } from "./slots.js";
import { serverVolumes, tableVolumes, type VolumeKind, Volumes } from "./volumes.js";
import { Branch, branchAt, markerAt } from "./wal.js";
import { WalFiles } from "./wal-files.js";
import type { LostRecords, WalHole } from "./wal-loss.js";

/** What the server's work costs on a slow volume, in writes. A checkpoint adds one for each record since the last. */
const writes = { start: 5, promotion: 5, leastCheckpoint: 5, mostCheckpoint: 200 };
const recordsPerReplayWrite = 4;

/** The lease in shared memory. It outlives the agent, and the postmaster while orphans remain, but not a restart. */
export interface SharedLease {
  token: Token | null;
  /** On the machine's boot clock. */
  deadlineMs: number;
  open: boolean;
}

export interface Rejoin {
  readonly token: Token | null;
  method: "restart" | "rewind" | "rebuild";
  /** The data is intact while the rejoin is only due. */
  phase: "due" | "destroyed";
}

/** The contents of the data directory. */
export interface ServerData {
  readonly branch: Branch;
  readonly written: number;
  readonly flushed: number;
  readonly newestTimeline: number;
  readonly listOnDisk: SyncList | null;
  readonly rejoin: Rejoin | null;
  readonly files: WalFiles | null;
  readonly pages: DataPages;
}

/** What a server reports. Any method may throw a `Violation`. */
export interface ServerObserver {
  promoted(server: Server): void;
  marked(server: Server, token: Token): void;
  /** The server begins to accept writes. */
  opening(server: Server): void;
  acknowledged(server: Server, at: number): void;
}

/** What a server needs from its cluster. */
export interface ServerCluster extends ReplicationNetwork {
  readonly servers: ReadonlyArray<Server | undefined>;
  readonly observer: ServerObserver;
}

export abstract class Server<Around extends ServerCluster = ServerCluster> implements Peer {
  // ---- on disk
  branch: Branch;
  /** The last record written. Records after `flushed` are lost if the machine crashes. */
  written: number;
  flushed: number;
  /** The highest timeline that has a history file here. */
  newestTimeline = 1;
  listOnDisk: SyncList | null = null;
  inheritedList: InheritedList | null = null;
  rejoin: Rejoin | null = null;
  slots = new Set<string>();
  readonly retained: Retained = new Retained(this);
  primarySlotName = "";
  /** Null if this schedule does not model WAL files. */
  files: WalFiles | null;
  pages = new DataPages();
  /** End of the shutdown checkpoint, while pg_control says that the server was shut down. */
  shutdownAt: number | null = null;
  stoppedAsPrimary = false;
  /** This machine has no server: a witness. */
  readonly absent: boolean;
  /** When a leader last received a renewal from this node, in true time. */
  renewedAtMs = Number.NEGATIVE_INFINITY;
  /** The machine is switched off until then. */
  offUntilMs = 0;
  /** True if the server never starts again, because its data is lost or belongs to a replacement. */
  retired = false;
  /** Until when a test write to the WAL volume was held up. Unlike `hungUntilMs`, it outlasts a restart. */
  stalledUntilMs = Number.NEGATIVE_INFINITY;
  readonly volumes: Volumes;
  /** The last record that a checkpoint has covered. */
  #checkpointedAt = 0;
  /** Crash recovery needs no WAL up to here. */
  redoAt = 0;
  /** WAL that the disk has lost since the server started. */
  hole: WalHole | null = null;
  /** The records that a hole has last cut off. */
  #cutOff: LostRecords | null = null;

  // ---- in memory
  phase: ServerPhase = "down";
  /** Counts starts of the postmaster. */
  life = 0;
  /** The value of `life` when a WAL receiver last connected. */
  streamedInLife = -1;
  /** What pg_control said at the last start. */
  lastStop: "shutdown" | "crash" | "recovery" = "recovery";
  wasShutDown = false;
  /** How much longer than usual the next recovery takes. */
  recoveryDelayMs = 0;
  orphans = false;
  /** Whether the backends of a dead postmaster exited in time; null while unknown. */
  backendsGone: boolean | null = null;
  /** Present while the startup process is unaware of handed WAL: where it thinks that the WAL ends. */
  knownEnd: number | null = null;
  /** The receive position, which handed WAL does not move; null if it is `flushed`. */
  streamedEnd: number | null = null;
  /** The receive position of a standby whose replay has met a hole. It does not stream that WAL again by itself. */
  receivedPastHole: number | null = null;
  /** The note in the state directory: where handed WAL will end. */
  handed: { readonly timeline: number; readonly end: number } | null = null;
  lease: SharedLease = { token: null, deadlineMs: 0, open: false };
  replayed: number;
  /** recovery_min_apply_delay. While it is set, replay proceeds in one step per delay. */
  applyDelayMs = 0;
  conninfo: NodeId = 0;
  /** The connection string has target_session_attrs=primary. */
  needsPrimary = false;
  /** The member named in the connection string. Differs from `id` if the state directory was replaced under a running server. */
  streamsAs: NodeId;
  upstream: Session | null = null;
  readonly downstreams = new Map<NodeId, Session>();
  readonly unsent = new Map<string, WalHole>();
  /** Whether commits wait for standbys, according to the checkpointer. */
  waitsForStandbys = false;
  listGeneration = 0;
  checkpointerGeneration = 0;
  waiters: number[] = [];
  hungUntilMs = 0;
  /** The last record that queries can see. */
  visible = 0;
  /** The highest position that any standby has confirmed since the promotion. */
  confirmed = 0;
  /** Since when the receiver has been waiting at the end of a timeline. */
  receiverWaitsSinceMs: number | null = null;
  lostWal: Peer["lostWal"] = null;
  /** Set by a scenario: how long a promotion takes, and for how much of that time it visibly advances. */
  slowPromotion: { readonly takesMs: number; readonly advancesForMs: number } | null = null;
  promotionAdvancesUntilMs = 0;
  /** A restart ends any stall, and the receiver's exit ends its silence. */
  stall: Stall | null = null;
  /** restore_command is set. The modelled archive never has the WAL. */
  readsArchive = false;
  /** Since when the server has been rejecting connections in recovery; null if it accepts them. */
  rejectingSinceMs: number | null = null;
  /** The starts in a row that have not changed the control file. */
  failedStarts = 0;
  /** When the server was last repointed or received WAL. */
  #activeAtMs = 0;
  /** The sessions that wait for a renewal. Each checks the fence again when it wakes. */
  #leaseWaiters: Array<() => void> = [];
  #reconnecting = false;
  #flushing = false;
  #replaying = false;
  /** An immediate shutdown is waiting for processes that sleep on a hung volume. */
  #isKilled = false;
  #delayedInLife: number | null = null;
  /** The end of the last shutdown checkpoint that this server wrote. Unlike `shutdownAt`, it outlasts a start. */
  #shutdownCheckpoint: { readonly branch: Branch; readonly at: number } | null = null;

  constructor(
    readonly cluster: Around,
    readonly id: NodeId,
    branch: Branch,
    end: number,
    absent: boolean,
  ) {
    this.branch = branch;
    this.written = end;
    this.flushed = end;
    this.replayed = end;
    this.redoAt = end;
    this.absent = absent;
    this.streamsAs = id;
    this.volumes = new Volumes(cluster, id);
    const { segmentRecords } = cluster.knobs;
    this.files = segmentRecords === 0 ? null : new WalFiles(segmentRecords, branch);
  }

  get machine(): SimulatedNode {
    return this.cluster.world.nodes[this.id] as SimulatedNode;
  }

  get isHungForever(): boolean {
    return this.hungUntilMs - this.cluster.world.nowMs > foreverMs / 2;
  }

  get alive(): boolean {
    return this.phase !== "down" && this.phase !== "preparing";
  }

  /** Accepts connections. */
  get reachable(): boolean {
    if (this.rejectingSinceMs !== null) return false;
    return this.phase === "recovery" || this.phase === "promoting" || this.phase === "primary";
  }

  /** True if the server rejects connections and has found no new WAL for a while. */
  get isReplayIdle(): boolean {
    const { nowMs, knobs } = this.cluster.world;
    const hasReadAll = this.replayDone && this.knownEnd === null;
    return this.rejectingSinceMs !== null && hasReadAll && nowMs - this.#activeAtMs >= Math.min(3000, knobs.leaseMs);
  }

  get timeline(): number {
    return branchAt(this.branch, this.replayed).timeline;
  }

  get markerToken(): Token | null {
    return markerAt(this.branch, this.replayed);
  }

  get replayDone(): boolean {
    if (this.phase !== "recovery" || this.isReplayHeld) return false;
    return this.upstream === null && this.replayed === (this.knownEnd ?? this.written);
  }

  /** The startup process neither replays WAL nor starts a receiver. */
  get isReplayHeld(): boolean {
    return this.stall !== null && this.stall !== "silentReceiver";
  }

  get isReplayPaused(): boolean {
    return this.stall === "pausedReplay" || this.stall === "lowerSettings";
  }

  /** Calls `run` later unless the server has died or started again in between. */
  later(afterMs: number, name: string, run: () => void): void {
    const { life } = this;
    this.cluster.later(this.id, afterMs, name, () => {
      if (this.life === life && !this.#isKilled) run();
    });
  }

  /** Like `later`, but after `count` writes to these volumes. On healthy ones, `run` is called at once. */
  afterWrites(kinds: readonly VolumeKind[], count: number, run: () => void): void {
    const { life } = this;
    this.volumes.write(kinds, count, () => {
      if (this.life === life && !this.#isKilled) run();
    });
  }

  /** Writes the buffers of a checkpoint. */
  writeBuffers(then: () => void): void {
    const upTo = this.written;
    const wasPrimary = this.phase === "primary";
    const count = Math.min(writes.mostCheckpoint, writes.leastCheckpoint + Math.max(0, upTo - this.#checkpointedAt));
    this.afterWrites(tableVolumes, count, () => {
      this.#checkpointedAt = upTo;
      if (wasPrimary) this.redoAt = Math.max(this.redoAt, upTo);
      this.writePages();
      then();
    });
  }

  /** The background writer, or a backend that needs a buffer, writes the changes whose WAL is flushed. */
  writePages(): void {
    if (this.reachable || this.phase === "stopping")
      this.pages.write(this.branch, Math.min(this.replayed, this.flushed));
  }

  // ---- lost WAL

  /** The end of WAL that crash recovery would reach. */
  get recoverableEnd(): number {
    const { hole, written } = this;
    return hole === null || this.redoAt >= hole.upTo ? written : Math.min(written, hole.after);
  }

  /** Recovery cannot begin. */
  get hasLostCheckpoint(): boolean {
    return this.recoverableEnd < Math.min(this.redoAt, this.written);
  }

  /** A standby's WAL ends before its minimum recovery point, so it is not consistent. */
  get isShort(): boolean {
    return this.replayed < this.pages.minRecoveryAt;
  }

  /** The records that the disk has last lost, whether or not the server has noticed. */
  get lostRecords(): LostRecords | null {
    const { branch, written, recoverableEnd } = this;
    if (this.hasLostCheckpoint) return { branch, after: 0, upTo: written };
    return recoverableEnd < written ? { branch, after: recoverableEnd, upTo: written } : this.#cutOff;
  }

  /**
   * The disk loses the WAL after `wanted`. It keeps the last checkpoint and the start of the timeline, unless it is told to lose
   * that checkpoint too. Returns false if nothing is lost.
   */
  loseWal(how: WalHole["how"], wanted: number, withCheckpoint = false): boolean {
    const { phase, written, cluster } = this;
    const hasCrashed = phase === "down" && this.shutdownAt === null;
    const isStreamed = this.streamedEnd === null && (this.files?.missing ?? 0) === 0;
    if (!(phase === "primary" || phase === "recovery" || hasCrashed) || !isStreamed || this.rejoin !== null)
      return false;
    const after = withCheckpoint ? this.redoAt - 1 : Math.max(wanted, this.redoAt, this.branch.forkAt + 1);
    if (Math.max(after, this.redoAt) >= this.flushed) return false;
    cluster.marks.walLost++;
    cluster.world.note(`the WAL of node ${this.id} after ${after} is ${how}, up to ${written}`);
    this.hole = { how, after, upTo: written };
    if (phase === "recovery" && this.replayed < written) this.#stopReplayAtHole(after);
    return true;
  }

  /** The startup process finds no valid record, and ends the receiver. */
  #stopReplayAtHole(after: number): void {
    const { hole, replayed } = this;
    this.cluster.marks.replayMetHole++;
    if (this.streamedInLife === this.life) this.receivedPastHole = this.written;
    this.#cutWalAt(Math.max(after, replayed));
    this.hole = hole && replayed > after ? { ...hole, upTo: replayed } : null;
    this.#disconnect();
  }

  #cutWalAt(end: number): void {
    this.#cutOff = this.lostRecords;
    this.written = end;
    this.flushed = end;
    this.replayed = Math.min(this.replayed, end);
  }

  /** Crash recovery takes a hole for the end of the WAL. */
  #recoverUpToHole(): void {
    if (this.recoverableEnd === this.written) return;
    const earlier = this.#cutOff;
    this.cluster.marks.recoveredShort++;
    this.#cutWalAt(this.recoverableEnd);
    // Replay may already have cut off the rest of the same hole.
    if (earlier?.branch === this.branch && earlier.after === this.hole?.after) this.#cutOff = earlier;
    this.hole = null;
  }

  // ---- the fence

  /** The lease as a backend reads it, by this machine's clock. */
  isLive(): boolean {
    if (this.lease.token === null || !(this.alive || this.orphans)) return false;
    return this.lease.deadlineMs > this.machine.clock(this.cluster.world.nowMs);
  }

  mayWrite(): boolean {
    const outOfRecovery = this.phase === "primary" || this.orphans;
    return outOfRecovery && this.lease.open && this.isLive();
  }

  /** Returns true if the lease has only timed out, in which case `retry` runs when it changes or the wait ends. */
  #awaitsRenewal(retry: () => void): boolean {
    if (this.phase !== "primary" || !this.lease.open || this.isLive()) return false;
    const leftMs =
      this.lease.deadlineMs + this.cluster.knobs.leaseWaitMs - this.machine.clock(this.cluster.world.nowMs);
    if (leftMs <= 0) return false;
    if (this.#leaseWaiters.length === 0) this.later(leftMs + 1, "lease_wait ends", () => this.#wakeLeaseWaiters());
    this.#leaseWaiters.push(retry);
    return true;
  }

  #wakeLeaseWaiters(): void {
    for (const retry of this.#leaseWaiters.splice(0)) retry();
  }

  /** The supervisor rejects an older token. The same token leaves the lease unchanged. */
  grantLease(token: Token): boolean {
    const { lease } = this;
    if (!this.alive) return false;
    if (lease.token !== null && tokensEqual(lease.token, token)) return true;
    if (lease.token !== null && compareTokens(token, lease.token) < 0) return false;
    this.lease = { token, deadlineMs: 0, open: false };
    this.#wakeLeaseWaiters();
    return true;
  }

  extendLease(token: Token, deadlineMs: number): void {
    if (!this.alive || !tokensEqual(this.lease.token, token)) return;
    this.lease.deadlineMs = Math.max(this.lease.deadlineMs, deadlineMs);
    this.#wakeLeaseWaiters();
  }

  openLease(token: Token): boolean {
    if (!this.alive || !tokensEqual(this.lease.token, token)) return false;
    this.lease.open = true;
    this.cluster.observer.opening(this);
    return true;
  }

  expireLease(): void {
    this.lease.deadlineMs = 0;
    this.lease.open = false;
    this.#wakeLeaseWaiters();
  }

  // ---- writing

  /** Appends one record; it is not on disk yet. */
  append(): number {
    this.branch.end += 1;
    this.written = this.branch.end;
    this.replayed = this.written;
    return this.written;
  }

  /** Flushes the written WAL and calls `then`. */
  flush(then: () => void): void {
    const upTo = this.written;
    const hungMs = Math.max(0, this.hungUntilMs - this.cluster.world.nowMs);
    this.later(hungMs + this.cluster.delay(this.cluster.knobs.flushMeanMs), "flush", () =>
      this.afterWrites(["wal"], 1, () => {
        if (this.flushed < upTo) this.flushed = upTo;
        ship(this.cluster, this);
        then();
      }),
    );
  }

  /** A client's commit: checked at its execution and again before it is acknowledged. */
  write(): void {
    const { marks } = this.cluster;
    if (this.#awaitsRenewal(() => this.write())) {
      marks.writeWaitedForLease++;
      return;
    }
    if (!this.mayWrite()) {
      marks.writeRefusedByFence++;
      return;
    }
    // The buffers hide a slow volume from a client, but not a hung one. The client gives up.
    if (this.volumes.isHung(tableVolumes)) return;
    if (this.orphans) marks.orphansWrote++;
    const at = this.append();
    this.branch.lastCommitAt = at;
    this.flush(() => this.acknowledgeWhenConfirmed(at));
  }

  acknowledgeWhenConfirmed(at: number): void {
    if (!this.waitsForStandbys) {
      this.acknowledge(at);
      return;
    }
    this.cluster.marks.writeWaitedForStandbys++;
    this.waiters.push(at);
    releaseWaiters(this);
  }

  acknowledge(at: number): void {
    const { marks, observer } = this.cluster;
    if (this.#awaitsRenewal(() => this.acknowledge(at))) {
      marks.ackWaitedForLease++;
      return;
    }
    if (
      !(this.phase === "primary" || this.phase === "stopping" || this.orphans) ||
      !this.lease.open ||
      !this.isLive()
    ) {
      marks.ackRefusedByFence++;
      return;
    }
    marks.writeAcked++;
    this.visible = Math.max(this.visible, at);
    observer.acknowledged(this, at);
  }

  /** Acknowledges the waiting commits up to `upTo`. */
  release(upTo: number): void {
    const ready = this.waiters.filter((at) => at <= upTo);
    if (ready.length === 0) return;
    this.waiters = this.waiters.filter((at) => at > upTo);
    for (const at of ready) this.acknowledge(at);
  }

  /** The marker may be written before the opening, and does not wait for standbys. */
  writeMarker(token: Token): void {
    const at = this.append();
    this.branch.markers.push({ at, token });
    this.cluster.observer.marked(this, token);
    this.flush(() => {});
  }

  // ---- recovery

  /** Replays the flushed WAL after a delay. */
  replay(): void {
    if (this.isReplayHeld) return;
    this.knownEnd = null;
    if (this.applyDelayMs > 0 && this.phase === "recovery") {
      this.#replayLater();
      return;
    }
    if (this.volumes.isSick(tableVolumes)) {
      this.#replaySlowly();
      return;
    }
    const { replayMeanMs } = this.cluster.knobs;
    if (replayMeanMs === 0 || this.cluster.world.faultsPaused) {
      this.replayed = this.flushed;
      return;
    }
    if (this.#replaying) return;
    this.#replaying = true;
    this.later(this.cluster.delay(replayMeanMs), "replay", () => {
      this.#replaying = false;
      if (!this.isReplayHeld) this.replayed = this.knownEnd ?? this.flushed;
    });
  }

  #replaySlowly(): void {
    if (this.#replaying || this.replayed >= (this.knownEnd ?? this.flushed)) return;
    this.#replaying = true;
    this.afterWrites(tableVolumes, 1, () => {
      this.#replaying = false;
      if (this.isReplayHeld || this.phase === "primary") return;
      const records = this.volumes.isSick(tableVolumes) ? recordsPerReplayWrite : Number.POSITIVE_INFINITY;
      this.replayed = Math.min(this.knownEnd ?? this.flushed, this.replayed + records);
      this.#replaySlowly();
    });
  }

  beginStall(stall: Stall): void {
    this.stall = stall;
    // PostgreSQL turns to the archive only after streaming has ended.
    if (stall === "hangingArchive") this.#disconnect();
  }

  /** pg_wal_replay_resume(). A server whose settings are too low exits instead. */
  resumeReplay(): void {
    if (this.stall === "lowerSettings") this.#end(true);
    if (this.stall !== "pausedReplay") return;
    this.stall = null;
    this.replay();
    this.reconnect(0);
  }

  delayReplay(delayMs: number): void {
    this.applyDelayMs = delayMs;
    if (this.phase === "recovery") this.replay();
  }

  #replayLater(): void {
    if (this.#delayedInLife === this.life) return;
    this.#delayedInLife = this.life;
    this.later(this.applyDelayMs, "delayed replay", () => {
      this.#delayedInLife = null;
      if (this.phase === "recovery" && !this.isReplayHeld) this.replayed = this.flushed;
    });
  }

  /** WAL was written to pg_wal behind the server's back. It is read when the startup process next polls. */
  takeWal(branch: Branch, upTo: number): void {
    if (upTo <= this.written) return;
    this.#activeAtMs = this.cluster.world.nowMs;
    this.knownEnd ??= this.flushed;
    this.streamedEnd ??= this.flushed;
    this.branch = branch;
    this.written = upTo;
    this.flushed = upTo;
    this.later(this.cluster.knobs.rereadWalMs, "read pg_wal again", () => this.wake());
  }

  wake(): void {
    if (this.phase === "recovery" && this.knownEnd !== null) this.replay();
  }

  promote(): void {
    const { cluster } = this;
    this.resumeReplay();
    // A startup process that waits for restore_command does not see the request.
    if (this.phase !== "recovery" || this.isReplayHeld) return;
    this.phase = "promoting";
    this.#disconnect();
    // A startup process that has its last page cached ends recovery there.
    this.written = this.flushed = this.knownEnd ?? this.flushed;
    this.knownEnd = null;
    if (this.#lacksWal() || this.hole?.upTo === this.written || this.written < this.pages.minRecoveryAt) {
      // PostgreSQL reads its last record again, does not find it, and panics.
      this.#end(true);
      return;
    }
    const finish = (): void => {
      if (this.replayed < this.flushed) {
        this.replay();
        this.later(cluster.knobs.stepMeanMs + 1, "promotion waits for replay", finish);
        return;
      }
      this.leaveRecovery();
      if (hangsAfter) this.hungUntilMs = cluster.world.nowMs + foreverMs;
    };
    // At most one server hangs indefinitely, so that the cluster can still recover.
    const isStuck = (one?: Server) => one && one !== this && (one.phase === "promoting" || one.isHungForever);
    const mayHang =
      cluster.knobs.promoteHangMs < foreverMs || !(this.#isIrreplaceable() || cluster.servers.some(isStuck));
    const hangs = mayHang && cluster.chance(cluster.knobs.hangingPromoteChance);
    if (hangs) cluster.marks.promotionHung++;
    // The disk hangs after the end of recovery, while the agent keeps renewing.
    const hangsAfter = hangs && cluster.knobs.promoteHangMs >= foreverMs;
    const takesMs = hangs && !hangsAfter ? cluster.knobs.promoteHangMs : cluster.delay(cluster.knobs.promoteMeanMs);
    this.promotionAdvancesUntilMs = cluster.world.nowMs + (this.slowPromotion?.advancesForMs ?? 0);
    this.afterWrites(serverVolumes, writes.promotion, () => {
      if (this.phase === "promoting") this.later(this.slowPromotion?.takesMs ?? takesMs, "promotion", finish);
    });
  }

  /** True of the sole member of the durability set, and of the only server that has the data of a restore or upgrade. */
  #isIrreplaceable(): boolean {
    const { durability, generation } = this.cluster.truth;
    if (String(durability.members) === String(this.id)) return true;
    if (generation === undefined) return false;
    const hasNewData = ({ id, markerToken }: Server) =>
      generation.holders.includes(id) || (markerToken !== null && compareTokens(markerToken, generation.token) >= 0);
    return !this.cluster.servers.some((other) => other !== undefined && other !== this && hasNewData(other));
  }

  leaveRecovery(): void {
    const { cluster } = this;
    const timeline = (this.files?.newest ?? this.newestTimeline) + 1;
    this.newestTimeline = timeline;
    this.flushed = this.written;
    // The received WAL may end before the upstream's newest branch.
    this.branch = new Branch(branchAt(this.branch, this.written), this.written, timeline, this.id);
    this.redoAt = this.written;
    this.pages.isInProduction = true;
    this.receivedPastHole = null;
    this.visible = this.written;
    this.confirmed = 0;
    if (this.files?.promoted(this.branch).namedUnreached === true) cluster.marks.unreachedParent++;
    if (this.rejectingSinceMs !== null) cluster.marks.promotedRejecting++;
    this.rejectingSinceMs = null;
    this.phase = "primary";
    this.conninfo = 0;
    cluster.observer.promoted(this);
    this.append();
    this.flush(() => {});
  }

  /** True if the newest segment is still incomplete after the product's repair. */
  #lacksWal(): boolean {
    if (this.files === null || this.files.missing === 0) return false;
    this.cluster.marks[this.phase === "promoting" ? "promotedInSegmentOfFork" : "endedInSegmentOfFork"]++;
    this.files.complete();
    return this.files.missing > 0;
  }

  // ---- stopping and starting

  stop(mode: "fast" | "immediate"): void {
    const { cluster } = this;
    if (!this.alive) return;
    if (mode === "immediate") {
      this.#kill();
      return;
    }
    if (this.phase === "stopping") return;
    const wasPrimary = this.phase === "primary";
    // A server that is stopped before the end of its recovery leaves pg_control as it was.
    if (this.phase === "starting" && (this.pages.isInProduction || this.hasLostCheckpoint)) {
      this.#kill();
      return;
    }
    this.phase = "stopping";
    if (cluster.chance(cluster.knobs.hangingStopChance)) {
      cluster.marks.stopHung++;
      // An operator kills the server if the agent does not.
      this.later(12 * cluster.world.knobs.leaseMs, "somebody kills it", () => this.stop("immediate"));
      return;
    }
    const slow = cluster.chance(cluster.knobs.slowStopChance) ? cluster.delay(cluster.knobs.slowStopMs) : 0;
    this.#disconnect();
    const checkpointMs = cluster.delay(cluster.knobs.flushMeanMs) + slow;
    const complete = (): void => {
      if (wasPrimary) this.append();
      this.flushed = this.written;
      this.shutdownAt = this.flushed;
      if (wasPrimary) this.#shutdownCheckpoint = { branch: this.branch, at: this.flushed };
      if (wasPrimary) this.redoAt = this.flushed;
      this.pages.isInProduction &&= !wasPrimary;
      this.writePages();
      this.stoppedAsPrimary = wasPrimary;
      ship(cluster, this);
      // WAL senders get some time to send the shutdown checkpoint.
      this.later(cluster.delay(cluster.knobs.shipMeanMs) * 2 + 1, "postmaster ends", () => this.#endAfterSenders());
    };
    this.writeBuffers(() =>
      this.afterWrites(["wal"], 1, () => this.later(checkpointMs, "shutdown checkpoint", complete)),
    );
  }

  /** A process that sleeps on a hung volume cannot be killed, and the postmaster waits for it. */
  #kill(): void {
    if (!this.volumes.isHung(serverVolumes)) {
      this.#end(true);
      return;
    }
    if (this.#isKilled) return;
    const { cluster, life } = this;
    cluster.marks.killWaitedForVolume++;
    this.#isKilled = true;
    this.phase = "stopping";
    this.waiters = [];
    this.#leaseWaiters = [];
    this.#disconnect();
    for (const session of [...this.downstreams.values()]) endSession(cluster, session);
    this.volumes.write(serverVolumes, 1, () => {
      if (this.life === life) this.#end(true);
    });
  }

  /** PostgreSQL waits for its connected standbys. A sender that gives up early is a fault, so it does not in a scenario. */
  #endAfterSenders(): void {
    const { cluster } = this;
    const isSending = ([id, { flushed }]: [NodeId, Session]) =>
      flushed < this.flushed && cluster.dataLinked(this.id, id);
    if (cluster.world.isScripted && this.stoppedAsPrimary && [...this.downstreams].some(isSending))
      this.later(1 + cluster.knobs.shipMeanMs, "postmaster ends", () => this.#endAfterSenders());
    else this.#end(true);
  }

  /** Kills the postmaster. A primary's backends keep running as orphans for a while. */
  killPostmaster(): void {
    const { cluster } = this;
    if (!this.alive) return;
    const mayWriteOn = this.phase === "primary";
    this.#end(!mayWriteOn);
    if (!mayWriteOn) return;
    this.orphans = true;
    const linger = cluster.chance(cluster.knobs.orphansLinger);
    const { life } = this;
    if (linger) cluster.marks.orphansOutlivedTheWait++;
    const afterMs = linger ? cluster.delay(cluster.knobs.orphanMs) + 300 : cluster.delay(5);
    // No server, and so no agent, can start on this machine until then.
    cluster.world.effect(cluster.world.nowMs + afterMs);
    cluster.later(this.id, afterMs, "orphans end", () => {
      if (this.life !== life || !this.orphans) return;
      this.expireLease();
      this.orphans = false;
      this.waiters = [];
      this.backendsGone = !linger;
    });
  }

  /** Crashes the machine, which loses the unflushed WAL. */
  crashHost(): void {
    const { cluster } = this;
    if (this.flushed < this.written) {
      cluster.marks.unflushedLost++;
      this.written = this.flushed;
      this.replayed = Math.min(this.replayed, this.flushed);
    }
    this.orphans = false;
    this.volumes.dropWrites();
    this.#noteInterrupted();
    if (this.alive) this.#end(true);
    else {
      this.life++;
      this.phase = "down";
      this.#scheduleStart();
    }
    this.backendsGone = null;
    this.lease = { token: null, deadlineMs: 0, open: false };
  }

  #noteInterrupted(): void {
    const { marks } = this.cluster;
    if (this.rejoin === null) return;
    if (this.rejoin.phase === "due") marks.rejoinInterruptedBefore++;
    else marks.rejoinInterruptedDestroyed++;
  }

  #end(gone: boolean): void {
    const { cluster } = this;
    this.#disconnect();
    for (const session of [...this.downstreams.values()]) endSession(cluster, session);
    this.phase = "down";
    this.life++;
    this.#wakeLeaseWaiters();
    this.retained.readerHorizon = null;
    this.unsent.clear();
    this.conninfo = 0;
    this.rejectingSinceMs = null;
    this.hungUntilMs = 0;
    this.stall = null;
    this.readsArchive = false;
    this.#reconnecting = false;
    this.#flushing = false;
    this.#replaying = false;
    this.#isKilled = false;
    this.knownEnd = null;
    this.streamedEnd = null;
    this.receivedPastHole = null;
    this.receiverWaitsSinceMs = null;
    this.backendsGone = gone ? true : null;
    if (gone) {
      this.waiters = [];
      this.expireLease();
    }
    this.#scheduleStart();
  }

  /** Models the service manager. */
  #scheduleStart(): void {
    const { cluster } = this;
    const meanMs = cluster.world.healed ? 20 : cluster.knobs.serverRestartMeanMs;
    // A start before the agent has read the shutdown checkpoint makes the stop count as a crash, so it is a fault too.
    const soonestMs = cluster.world.isScripted && this.shutdownAt !== null ? 100 : 1;
    this.later(soonestMs + cluster.delay(meanMs), "start", () => this.start());
  }

  start(): void {
    const { cluster } = this;
    if (this.absent || this.retired || this.phase !== "down") return;
    const offMs = cluster.world.healed ? 0 : this.offUntilMs - cluster.world.nowMs;
    if (offMs > 0) {
      this.later(offMs, "start", () => this.start());
      return;
    }
    if (this.orphans) {
      // The old shared memory is still in use.
      this.later(20, "start", () => this.start());
      return;
    }
    const mode = this.beforeStart();
    if (mode === "wait") {
      this.phase = "preparing";
      return;
    }
    this.life++;
    this.phase = "starting";
    this.#readControlFile();
    this.failedStarts = this.hasLostCheckpoint ? this.failedStarts + 1 : 0;
    if (this.hasLostCheckpoint) {
      this.#failWithoutCheckpoint();
      return;
    }
    this.#recoverUpToHole();
    const lacksWal = this.#lacksWal();
    // After a clean shutdown, the data is consistent only at the former end of WAL.
    const isInconsistent = lacksWal && this.shutdownAt !== null;
    const { rejectConnectionsChance } = cluster.knobs;
    const rejects = rejectConnectionsChance > 0 && this.#mayReject() && cluster.random.chance(rejectConnectionsChance);
    this.written = Math.min(this.written, this.files?.end ?? this.written);
    this.files?.started();
    this.flushed = this.written;
    this.shutdownAt = null;
    this.backendsGone = null;
    this.lease = { token: null, deadlineMs: 0, open: false };
    this.waitsForStandbys = this.listOnDisk !== null && this.listOnDisk.acks > 0;
    this.listGeneration = 1;
    this.checkpointerGeneration = 1;
    const recover = (): void => {
      if (isInconsistent) return;
      if (mode === "primary") {
        if (this.phase !== "starting") return;
        // PostgreSQL writes WAL without a lease, for example to record changed parameters.
        this.phase = "primary";
        this.pages.isInProduction = true;
        this.visible = this.written;
        this.append();
        this.flush(() => {});
        return;
      }
      this.phase = "recovery";
      if (rejects) cluster.marks.startedRejecting++;
      this.#activeAtMs = cluster.world.nowMs;
      this.replayed = this.flushed;
      this.pages.isInProduction = false;
      if (this.lastStop !== "recovery") this.pages.minRecoveryAt = this.replayed;
      if (this.isShort) cluster.marks.startedShort++;
      this.rejectingSinceMs = rejects || this.isShort ? cluster.world.nowMs : null;
      this.reconnect(0);
      // The agent may have set an upstream during a long start.
      this.reconnect(0);
    };
    const { recoveryDelayMs } = this;
    this.recoveryDelayMs = 0;
    this.afterWrites(serverVolumes, writes.start, () => {
      if (this.phase !== "starting") return;
      this.later(recoveryDelayMs + cluster.delay(cluster.knobs.recoveryMeanMs), "recovery", recover);
    });
  }

  #readControlFile(): void {
    const { pages, cluster } = this;
    // Until its first checkpoint, a promoted server keeps its minimum recovery point, and needs no crash recovery.
    const hasCrashed = pages.isInProduction && !(this.redoAt === this.branch.forkAt && cluster.chance(0.2));
    const wasShutDown = this.stoppedAsPrimary && this.shutdownAt !== null;
    this.lastStop = wasShutDown ? "shutdown" : hasCrashed ? "crash" : "recovery";
    this.wasShutDown = this.shutdownAt !== null;
    pages.isPointStuck = this.lastStop === "crash";
  }

  /** A standby waits for the record for ever. A primary panics. */
  #failWithoutCheckpoint(): void {
    const { cluster } = this;
    cluster.marks.startedWithoutCheckpoint++;
    this.shutdownAt = null;
    this.backendsGone = null;
    this.lease = { token: null, deadlineMs: 0, open: false };
    if (!this.pages.isInProduction) return;
    this.later(1 + cluster.delay(cluster.knobs.recoveryMeanMs), "panic", () => this.#end(true));
  }

  /** No transaction is open at a shutdown checkpoint, and the initial data ends with one. */
  #mayReject(): boolean {
    if (this.#shutdownCheckpoint?.branch === this.branch && this.#shutdownCheckpoint.at === this.written) return false;
    return this.shutdownAt === null && this.timeline > 1 && !this.cluster.world.faultsPaused;
  }

  /** Stops the server permanently. */
  retire(): void {
    this.retired = true;
    if (this.alive) this.#end(true);
    this.life++;
    this.phase = "down";
    this.orphans = false;
    this.waiters = [];
    this.lease = { token: null, deadlineMs: 0, open: false };
  }

  data(): ServerData {
    const { branch, written, flushed, newestTimeline, listOnDisk } = this;
    const rejoin = this.rejoin === null ? null : { ...this.rejoin };
    const files = this.files?.copy() ?? null;
    return { files, branch, written, flushed, newestTimeline, listOnDisk, rejoin, pages: this.pages.copy() };
  }

  restore(data: ServerData): void {
    Object.assign(this, data);
    this.rejoin = data.rejoin === null ? null : { ...data.rejoin };
    this.files = data.files?.copy() ?? null;
    this.pages = data.pages.copy();
    this.replayed = this.flushed;
    this.redoAt = this.flushed;
    this.hole = null;
    this.shutdownAt = null;
    this.failedStarts = 0;
  }

  /** Takes over the running server of a replaced member. It keeps streaming under the old name. */
  continueFrom(old: Server): void {
    this.life++;
    this.phase = "recovery";
    this.flushed = this.written;
    this.replayed = old.replayed;
    this.replay();
    this.conninfo = old.conninfo;
    this.streamsAs = old.streamsAs;
    this.listGeneration = 1;
    this.checkpointerGeneration = 1;
    old.retire();
    this.reconnect(0);
  }

  /** Says how the server starts. After "wait", the subclass calls `start` again. */
  protected abstract beforeStart(): "wait" | "primary" | "standby";

  // ---- receiving

  /** Points the receiver at a node, or stops it if `to` is 0. */
  point(to: NodeId): void {
    this.#activeAtMs = this.cluster.world.nowMs;
    if (this.conninfo === to && this.streamsAs === this.id) return;
    this.streamsAs = this.id;
    this.conninfo = to;
    this.receiverWaitsSinceMs = null;
    this.#disconnect();
    if (to !== 0) this.reconnect(0);
  }

  #disconnect(): void {
    if (this.upstream !== null) endSession(this.cluster, this.upstream);
  }

  /** One attempt is scheduled at a time. */
  reconnect(afterMs: number): void {
    if (this.#reconnecting || this.conninfo === 0) return;
    this.#reconnecting = true;
    this.later(afterMs + 1, "receiver", () => {
      this.#reconnecting = false;
      if (this.phase !== "recovery" || this.conninfo === 0 || this.upstream !== null || this.isReplayHeld) return;
      if (!connect(this.cluster, this)) this.reconnect(this.cluster.knobs.reconnectMs);
    });
  }

  /** WAL has arrived. */
  receive(branch: Branch, upTo: number, then: () => void): void {
    this.branch = branch;
    this.written = Math.max(this.written, upTo);
    if (this.streamedEnd !== null) this.streamedEnd = upTo < this.written ? upTo : null;
    this.#activeAtMs = this.cluster.world.nowMs;
    if (this.rejectingSinceMs !== null && !this.isShort && this.cluster.random.chance(0.3))
      this.rejectingSinceMs = null;
    // A receiver has the history file of a timeline on disk before it asks for WAL of it.
    this.newestTimeline = Math.max(this.newestTimeline, branchAt(branch, this.written).timeline);
    const { standbyFlushMeanMs } = this.cluster.knobs;
    const done = (): void => {
      this.flushed = this.written;
      this.replay();
      ship(this.cluster, this);
      then();
    };
    if (standbyFlushMeanMs === 0) {
      done();
      return;
    }
    if (this.#flushing) return;
    this.#flushing = true;
    this.later(this.cluster.delay(standbyFlushMeanMs), "standby flush", () => {
      this.#flushing = false;
      done();
    });
  }

  /** A receiver flushes what it has written when it ends. */
  receiverEnded(): void {
    if (this.stall === "silentReceiver") this.stall = null;
    this.files?.retarget(this.written);
    if (this.flushed === this.written) return;
    this.flushed = this.written;
    this.replay();
  }
}
