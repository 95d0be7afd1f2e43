/** Measures several systems at the same time. Each has a worker process with a lab of its own, which prints lines of JSON. */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { fileURLToPath } from "node:url";
import { unlessStopped } from "./run.js";

export interface Run<Round> {
  readonly rounds: readonly Round[];
  readonly isComplete: boolean;
}

export class Worker {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #lines: AsyncIterableIterator<string>;
  readonly #closed: Promise<unknown[]>;

  /** @param job the program's only argument, as JSON */
  constructor(program: URL, job: object) {
    const args = [fileURLToPath(program), JSON.stringify(job)];
    this.#child = spawn(process.execPath, args, { stdio: ["pipe", "pipe", "inherit"] });
    // The next read reports a worker that has exited.
    this.#child.stdin.on("error", () => {});
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]();
    this.#closed = once(this.#child, "close");
    unlessStopped(this.#closed).catch(() => this.kill());
  }

  /** Lets the worker go past its next `waitForTurn`. */
  proceed(): void {
    this.#child.stdin.write("\n");
  }

  /** @throws Error if the worker has exited */
  async read<T>(): Promise<T> {
    const { done, value } = await this.#lines.next();
    if (done) throw new Error("a worker has failed");
    return JSON.parse(value) as T;
  }

  async readRounds<T>(): Promise<Run<T>> {
    const rounds: T[] = [];
    for await (const line of this.#lines) rounds.push(JSON.parse(line) as T);
    const [status] = await this.#closed;
    return { rounds, isComplete: status === 0 };
  }

  /** The worker's lab ends with it, and so does every process in there. */
  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#closed;
  }
}

/** For a worker: prints `message`, and waits for `proceed`. */
export async function waitForTurn(message: unknown): Promise<void> {
  console.log(JSON.stringify(message));
  await once(process.stdin, "data");
}
