/** One simulated machine: its clock, its disk and the state of its agent process. */
import type { PersistentState, RaftNode, Ready, Status } from "../../../src/raft/types.js";
import type { Random } from "../../engine/random.js";
import type { Disk } from "../disk/disk.js";
import { RaftView } from "./raft-view.js";

/** What the single disk operation in flight is for. */
export type DiskJob =
  | { readonly kind: "ready"; readonly ready: Ready }
  | { readonly kind: "compaction" }
  | { readonly kind: "agent"; readonly done: () => void };

export interface PendingRead {
  /** The highest index that was acknowledged before the read was requested. */
  readonly acknowledged: number;
  /** When the read was requested, in true time; null if it was requested on a follower. */
  readonly leaderAtMs: number | null;
}

export interface Rollback {
  /** The term of the leader that had counted the lost entries. */
  readonly leaderTerm: number;
  readonly forgotten: PersistentState;
}

export class SimulatedNode {
  readonly id: number;
  readonly disk: Disk;
  /** Local milliseconds per true millisecond, since `#rateSinceMs`. */
  clockRate: number;
  #clockBaseMs: number;
  #rateSinceMs = 0;
  /** How far the monotonic clock is behind the boot clock. */
  #suspendedMs = 0;
  readonly random: Random;

  /** Incremented when the agent exits, which invalidates its pending events. */
  life = 0;
  /** Incremented when the machine crashes. */
  machineLife = 0;
  raft: RaftNode | null = null;
  /** True while a real agent runs, which has no Raft node until it has joined its cluster. */
  isLaunched = false;
  /** As of the last poll of the Raft node (`World.observe`). */
  readonly seen = new RaftView();
  applied = 0;
  /** Digest of the applied entries, which is the whole application state in the Raft-only stack. */
  digest = 0;
  pausedUntilMs = 0;
  job: DiskJob | null = null;
  /** Local time at which the disk operation in flight began. */
  jobSinceMs = 0;
  /** The first tick at which the job kept this node, as leader, from applying a committed entry. */
  applyBlockedSinceMs: number | null = null;
  /** Its disk is lost or was refused: it never runs again under this id. */
  halted = false;
  /** Its disk is an older image of itself in this life of the process. */
  rolledBack: Rollback | null = null;
  /** Term of each of this leader's own proposals, by index. */
  readonly proposals = new Map<number, number>();
  readonly reads = new Map<string, PendingRead>();

  constructor(id: number, disk: Disk, clockRate: number, clockOffsetMs: number, random: Random) {
    this.id = id;
    this.disk = disk;
    this.clockRate = clockRate;
    this.#clockBaseMs = clockOffsetMs;
    this.random = random;
  }

  clock(trueMs: number): number {
    return this.#clockBaseMs + (trueMs - this.#rateSinceMs) * this.clockRate;
  }

  now(trueMs: number): number {
    return Math.floor(this.clock(trueMs) - this.#suspendedMs);
  }

  setClockRate(rate: number, trueMs: number): void {
    this.#clockBaseMs = this.clock(trueMs);
    this.#rateSinceMs = trueMs;
    this.clockRate = rate;
  }

  /** Stops the monotonic clock for `forMs` of true time. */
  suspend(forMs: number): void {
    this.#suspendedMs += forMs * this.clockRate * 0.999;
  }

  trueMs(localMs: number): number {
    return localMs / this.clockRate;
  }

  get running(): boolean {
    return this.raft !== null || this.isLaunched;
  }

  get leads(): boolean {
    return this.raft !== null && this.seen.role === "leader";
  }

  get term(): number {
    return this.raft === null ? 0 : this.seen.term;
  }

  get status(): Status | null {
    return this.raft === null ? null : this.raft.status();
  }

  /** Discards the memory of the agent process. */
  die(): void {
    this.life++;
    this.isLaunched = false;
    this.raft = null;
    this.job = null;
    this.rolledBack = null;
    this.pausedUntilMs = 0;
    this.proposals.clear();
    this.reads.clear();
  }
}

export function readKey(term: number, sequence: number): string {
  return `${term}.${sequence}`;
}
