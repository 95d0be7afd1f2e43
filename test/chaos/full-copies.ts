// Finds the rejoins that copied the whole database instead of rewinding it.
import { NewLines } from "./new-lines.js";

export interface FullCopy {
  readonly round: number;
  readonly node: string;
  readonly cause: string;
}

export interface LoggedNode {
  readonly name: string;
  readonly logFile: string;
}

export class FullCopies {
  readonly found: FullCopy[] = [];
  readonly #lines = new NewLines();

  /** Reads what the nodes have logged since the last call and attributes it to `round`. */
  async collect(nodes: readonly LoggedNode[], round: number): Promise<void> {
    for (const { name, logFile } of nodes) {
      for (const line of await this.#lines.of(logFile)) {
        const cause = /warning: full copy[:,]?\s*(.*)/.exec(line)?.[1];
        if (cause !== undefined) this.found.push({ round, node: name, cause });
      }
    }
  }
}
