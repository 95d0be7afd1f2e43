// Finds the rejoins that copied the whole database instead of rewinding it.
import { createReadStream, existsSync, statSync } from "node:fs";
import { createInterface } from "node:readline";

export interface FullCopy {
  readonly round: number;
  readonly node: string;
  readonly cause: string;
}

interface LoggedNode {
  readonly name: string;
  readonly logFile: string;
}

export class FullCopies {
  readonly found: FullCopy[] = [];
  readonly #offsets = new Map<string, number>();

  /** Reads what the nodes have logged since the last call and attributes it to `round`. */
  async collect(nodes: readonly LoggedNode[], round: number): Promise<void> {
    for (const { name, logFile } of nodes) {
      const start = this.#offsets.get(name) ?? 0;
      const size = existsSync(logFile) ? statSync(logFile).size : 0;
      if (size <= start) continue;
      this.#offsets.set(name, size);
      for await (const line of createInterface({ input: createReadStream(logFile, { start, end: size - 1 }) })) {
        const cause = /warning: full copy[:,]?\s*(.*)/.exec(line)?.[1];
        if (cause !== undefined) this.found.push({ round, node: name, cause });
      }
    }
  }
}
