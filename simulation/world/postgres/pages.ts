/**
 * The data pages on a server's disk. A page is written after its WAL, so it can be newer than the WAL that a bad disk keeps.
 * The model has only the newest change that is on disk, and assumes that replay never overwrites its page.
 */

import { type Branch, holds, type WalPosition } from "./wal.js";

export class DataPages {
  /** The newest change on disk. */
  #newest: WalPosition | null = null;
  /** A change that stays on disk although the server has gone on with a history that lacks it. */
  #stray: WalPosition | null = null;
  /** In pg_control: how far a standby must replay. It is 0 until crash recovery has ended. */
  minRecoveryAt = 0;
  /** In pg_control: the server has been writing WAL, and has not shut down. */
  isInProduction = false;
  /** The bug of PostgreSQL 15 to 19: after crash recovery, the point stands still until the next start. */
  isPointStuck = false;

  /** Writes all changes up to `at`. */
  write(branch: Branch, at: number): void {
    const newest = this.#newest;
    const isKept = newest !== null && holds(branch, Number.POSITIVE_INFINITY, newest.branch, newest.at);
    if (!isKept) this.#stray ??= newest;
    if (!isKept || newest.at < at) this.#newest = { branch, at };
    if (!this.isInProduction && !this.isPointStuck) this.minRecoveryAt = Math.max(this.minRecoveryAt, at);
  }

  /** A change that queries see although the WAL up to `replayed` lacks it, or null. */
  strayAt(branch: Branch, replayed: number): WalPosition | null {
    const newest = this.#newest;
    return this.#stray ?? (newest === null || holds(branch, replayed, newest.branch, newest.at) ? null : newest);
  }

  hasPageAfter(at: number): boolean {
    return Math.max(this.#newest?.at ?? 0, this.#stray?.at ?? 0) > at;
  }

  copy(): DataPages {
    const copy = Object.assign(new DataPages(), this);
    copy.#newest = this.#newest;
    copy.#stray = this.#stray;
    return copy;
  }

  /** The pages of a base backup, which has the WAL that makes them consistent. */
  cloned(): DataPages {
    const copy = new DataPages();
    copy.#stray = this.#stray;
    return copy;
  }

  /** The pages after pg_rewind, which undoes only what it finds in the WAL up to `readUpTo`. */
  rewound(source: Branch, readUpTo: number): DataPages {
    const copy = this.cloned();
    if (this.#newest !== null && this.#newest.at > readUpTo) {
      copy.#newest = this.#newest;
      copy.write(source, 0);
    }
    copy.#newest = null;
    return copy;
  }
}
