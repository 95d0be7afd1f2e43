/**
 * The promise about commits: an acknowledged commit is never lost without an operator's consent. The one exception is that a
 * disk has dropped it, and no node with a good copy can be reached when the cluster decides.
 *
 * The checks in this folder see only clients, disks and the network. They know none of the product's rules or time limits.
 */

import { Violation } from "../../engine/violation.js";
import { type Branch, commonEnd, holds, type WalPosition } from "../../world/postgres/wal.js";
import type { Excuse } from "./excuses.js";
import type { Machine } from "./machine.js";
import type { Reach } from "./reach.js";

/** A record that a client has read or had acknowledged. */
export interface Observed extends WalPosition {
  readonly what: "write" | "read";
}

/** A node's WAL, up to `written`. */
type Wal = { readonly id: number; readonly branch: Branch; readonly written: number };

export interface Surroundings {
  machines(): readonly Machine[];
  readonly reach: Pick<Reach, "wasReachable">;
  onExcuse(excuse: Excuse): void;
}

export class CommitPromise {
  readonly #around: Surroundings;
  /** In the order of the WAL, so that each is in the history of those after it. */
  #promised: Observed[] = [];
  readonly #excused = new Set<Observed>();

  constructor(around: Surroundings) {
    this.#around = around;
  }

  /** The newest commit whose loss is not excused. */
  get newestOwed(): Observed | null {
    return this.#promised.findLast((commit) => !this.#excused.has(commit)) ?? null;
  }

  /** Returns false if an earlier promise covers this one. */
  promise(told: Observed, server: Wal): boolean {
    const before = this.#promised.at(-1);
    if (before?.branch === told.branch && before.at >= told.at) return false;
    this.#requireAll(server, this.#lacking(server));
    this.#promised.push(told);
    return true;
  }

  /** The operator has given up all commits so far. */
  waive(excuse: Excuse): void {
    if (this.#promised.length > 0) this.#around.onExcuse(excuse);
    this.#promised = [];
    this.#excused.clear();
  }

  /** Node `decider` has chosen the next primary at `atMs`. Notes which of the commits that it lacks are excused. */
  decided(chosen: Wal, decider: number, atMs: number): void {
    const { reach } = this.#around;
    for (const commit of this.#lacking(chosen)) {
      const keepers = this.#around.machines().filter((machine) => hasGoodCopy(machine, commit));
      const isReachable = keepers.some(({ id }) => reach.wasReachable(id, decider, atMs));
      if (this.#dropperOf(commit) !== undefined && !isReachable) this.#excused.add(commit);
    }
  }

  /** Throws unless this WAL has every commit that is not excused. */
  require(server: Wal): void {
    this.#requireAll(
      server,
      this.#lacking(server).filter((commit) => !this.#excused.has(commit)),
    );
  }

  /** The server begins to accept writes. The excused commits that it lacks are lost for good. */
  opening(server: Wal): void {
    this.require(server);
    const lost = this.#lacking(server).length;
    if (lost > 0) this.#around.onExcuse("droppedAndUnreachable");
    this.#promised.length -= lost;
    this.#excused.clear();
  }

  /** Whether a disk has dropped this record, and no node has a good copy. */
  isBeyondRecovery(record: WalPosition): boolean {
    const hasCopy = this.#around.machines().some((machine) => hasGoodCopy(machine, record));
    return !hasCopy && this.#dropperOf(record) !== undefined;
  }

  /** The machine whose disk has dropped this record, if any. */
  #dropperOf({ branch, at }: WalPosition): Machine | undefined {
    return this.#around
      .machines()
      .find(({ lostRecords: lost }) => lost !== null && at > lost.after && holds(lost.branch, lost.upTo, branch, at));
  }

  #lacking({ branch, written }: Wal): Observed[] {
    const kept = this.#promised.findLastIndex((commit) => holds(branch, written, commit.branch, commit.at));
    return this.#promised.slice(kept + 1);
  }

  #requireAll(server: Wal, lacking: readonly Observed[]): void {
    const told = lacking.at(-1);
    if (told === undefined) return;
    const dropper = this.#dropperOf(told);
    throw new Violation(
      told.what === "write" ? "lost-write" : "lost-read",
      `a ${told.what === "write" ? "write acknowledged" : "value read"} at ${told.at} of node ${told.branch.writer}'s ` +
        `timeline ${told.branch.timeline} is not in the WAL of node ${server.id} (timeline ${server.branch.timeline}, ` +
        `written ${server.written}); they part at ${commonEnd(server.branch, told.branch)}` +
        (dropper === undefined ? "" : `; the disk of node ${dropper.id} has lost it`),
    );
  }
}

function hasGoodCopy({ branch, recoverableEnd, hasLostCheckpoint }: Machine, commit: WalPosition): boolean {
  return !hasLostCheckpoint && holds(branch, recoverableEnd, commit.branch, commit.at);
}
