// Finds the server crashes that the run did not inject.
import type { LoggedNode } from "./full-copies.js";
import { NewLines } from "./new-lines.js";

/** What the run did to a node that can crash its server. */
export type Injection = "kill" | "fullDisk" | "walLost";

const explained: Record<Injection, RegExp> = {
  kill: /terminated by (signal 9\b|SIGKILL)/,
  fullDisk: /No space left on device/,
  walLost: /could not locate a valid checkpoint record/,
};

/** As the postmaster reports its children, and as `supervise` reports the postmaster. */
const crash = /PANIC: |\(PID \d+\) was terminated by signal|\/postgres was terminated by SIG/;

/** Returns the lines of a node's log that report a crash which no injection explains. */
export function findCrashes(lines: readonly string[], injected: readonly Injection[]): string[] {
  const found: string[] = [];
  let panicked = false;
  for (const line of lines.filter((line) => crash.test(line))) {
    // A PANIC ends in abort(), which is the same crash.
    if (panicked && /terminated by (signal 6\b|SIGABRT)/.test(line)) continue;
    panicked ||= line.includes("PANIC: ");
    if (!injected.some((injection) => explained[injection].test(line))) found.push(line);
  }
  return found;
}

export class Crashes {
  readonly found: string[] = [];
  readonly #lines = new NewLines();
  #injected: Array<readonly [node: string, injection: Injection]> = [];

  /** Applies until the next `collect`. */
  expect(injection: Injection, nodes: readonly string[]): void {
    this.#injected.push(...nodes.map((node) => [node, injection] as const));
  }

  /** Reads what the nodes have logged since the last call. */
  async collect(nodes: readonly LoggedNode[]): Promise<void> {
    for (const { name, logFile } of nodes) {
      const injected = this.#injected.filter(([node]) => node === name).map(([, injection]) => injection);
      const lines = findCrashes(await this.#lines.of(logFile), injected);
      this.found.push(...lines.map((line) => `node ${name} crashed: ${line}`));
    }
    this.#injected = [];
  }
}
