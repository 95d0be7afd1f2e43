/** The promise about rows: a node that follows the primary has the same rows as the primary had at that position. */

import { Violation } from "../../engine/violation.js";
import type { WalPosition } from "../../world/postgres/wal.js";
import type { Excuse } from "./excuses.js";
import type { Machine } from "./machine.js";

export class RowPromise {
  readonly #onExcuse: (excuse: Excuse) => void;
  /** The changes without WAL that a primary was allowed to keep. Its clones have them too. */
  readonly #accepted = new Set<WalPosition>();

  constructor(onExcuse: (excuse: Excuse) => void) {
    this.#onExcuse = onExcuse;
  }

  /**
   * A primary's followers get its rows from the WAL, so it must have no others.
   * @param mayBeDamaged it is the only data node, or an operator has accepted a loss
   */
  opening(primary: Machine, mayBeDamaged: boolean): void {
    const stray = primary.pages.strayAt(primary.branch, primary.replayed);
    if (stray !== null && mayBeDamaged && !this.#accepted.has(stray)) {
      this.#accepted.add(stray);
      this.#onExcuse("promotedWithDamage");
    }
    this.#require(primary, "opens");
  }

  check(machine: Machine): void {
    if (machine.upstream !== null && machine.reachable) this.#require(machine, "follows");
  }

  #require({ id, pages, branch, replayed }: Machine, does: string): void {
    const stray = pages.strayAt(branch, replayed);
    if (stray === null || this.#accepted.has(stray)) return;
    throw new Violation(
      "wrong-rows",
      `node ${id} ${does} at ${replayed} of timeline ${branch.timeline}, but its pages have the change at ${stray.at} ` +
        `of node ${stray.branch.writer}'s timeline ${stray.branch.timeline}`,
    );
  }
}
