/** The next generation's data on one machine, and the swap that installs it. */
import type { Branch, WalPosition } from "../postgres/wal.js";

/** A stopped primary's data directory. */
export interface Copy {
  readonly branch: Branch;
  /** The end of its shutdown checkpoint. */
  readonly end: number;
  /** For an upgrade, the WAL that was converted. */
  readonly source?: WalPosition;
}

export class StagedData {
  copy: Copy | null = null;
  /** Kept until the clean-up, like the file that records it. */
  swap: "begun" | "done" | null = null;
  /** pg_upgrade has disabled the old data, whose files the copy shares. */
  isLinked = false;
  /** The programs of later major versions are missing until the faults end. */
  lacksBinaries = false;

  get hasRemains(): boolean {
    return this.copy !== null || this.swap !== null;
  }

  /** False while a server would find a mixture of two generations. */
  get isWhole(): boolean {
    return this.swap !== "begun" && !this.isLinked;
  }
}
