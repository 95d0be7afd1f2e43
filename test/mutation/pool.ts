// Worker processes. One that hangs or exits is replaced.
import { type ChildProcess, fork } from "node:child_process";
import type { Request, Run } from "./worker.js";

/** For loading a test file, on top of a test's own limit. */
const graceMs = 30_000;

export class Worker {
  #child: ChildProcess | null = null;

  async list(file: string): Promise<readonly string[]> {
    const names = await this.#ask<string[]>({ kind: "list", file }, graceMs);
    if (names === null) throw new Error(`could not load ${file}`);
    return names;
  }

  /** @param mutant -1 for the unmodified code */
  async run(test: { file: string; index: number }, mutant: number, limitMs: number): Promise<Run> {
    const { file, index } = test;
    const run = await this.#ask<Run>({ kind: "run", file, index, mutant, limitMs }, limitMs + graceMs);
    return run ?? { error: "the process hung or exited", ms: limitMs, reached: [] };
  }

  close(): void {
    this.#child?.disconnect();
  }

  #ask<T>(request: Request, limitMs: number): Promise<T | null> {
    this.#child ??= fork(new URL("./worker.js", import.meta.url), { stdio: ["ignore", "ignore", "inherit", "ipc"] });
    const child = this.#child;
    return new Promise((resolve) => {
      const timer = setTimeout(() => child.kill("SIGKILL"), limitMs);
      const finish = (reply: T | null) => {
        clearTimeout(timer);
        child.removeAllListeners("message").removeAllListeners("exit");
        if (reply === null) this.#child = null;
        resolve(reply);
      };
      child.on("message", (reply) => finish(reply as T)).on("exit", () => finish(null));
      child.send(request);
    });
  }
}

/** Gives each item to the next free worker. */
export async function spread<T, R>(
  workers: readonly Worker[],
  items: readonly T[],
  work: (worker: Worker, item: T) => Promise<R>,
): Promise<R[]> {
  const results: R[] = [];
  const queue = items.entries();
  await Promise.all(
    workers.map(async (worker) => {
      for (const [index, item] of queue) results[index] = await work(worker, item);
    }),
  );
  return results;
}
