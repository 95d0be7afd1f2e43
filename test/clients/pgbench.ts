// Plain pgbench, which aborts a client at its first error.
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import type pg from "pg";
import { waitFor } from "../harness/wait.js";

export class Pgbench {
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;
  #output = "";

  private constructor(bindir: string, server: pg.ClientConfig, args: readonly string[]) {
    const { host, port, user, password, database = "postgres" } = server;
    const env = { PGHOST: host, PGPORT: String(port), PGUSER: user, PGPASSWORD: String(password) };
    this.#child = spawn(join(bindir, "pgbench"), [...args, database], { env, stdio: ["ignore", "pipe", "pipe"] });
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.on("data", (data) => {
        this.#output += data;
      });
    }
    this.#closed = once(this.#child, "close");
  }

  static async initialize(bindir: string, server: pg.ClientConfig, scale: number): Promise<void> {
    const run = new Pgbench(bindir, server, ["-i", "-q", "-s", String(scale)]);
    await run.#closed;
    if (run.#child.exitCode !== 0) throw new Error(`pgbench -i failed:\n${run.#output}`);
  }

  /** Runs until `stop`. Without a `rate`, the clients saturate the server. */
  static start(
    bindir: string,
    server: pg.ClientConfig,
    clients: number,
    rate?: number,
    more: readonly string[] = [],
  ): Pgbench {
    const limit = rate === undefined ? [] : ["-R", String(rate)];
    return new Pgbench(bindir, server, ["-n", "-T", "86400", "-P", "1", "-c", String(clients), ...limit, ...more]);
  }

  /** Waits for that many further progress reports that show commits, or for pgbench to exit. */
  async commitsFor(seconds: number): Promise<void> {
    const count = () => this.#output.match(/^progress: [\d.]+ s, [1-9]/gm)?.length ?? 0;
    const wanted = count() + seconds;
    const isDone = () => count() >= wanted || this.#child.exitCode !== null || this.#output.slice(-2000);
    await waitFor("pgbench to commit", isDone, 120_000);
  }

  /** The messages of the clients that have given up. */
  get aborts(): string[] {
    return this.#output.match(/^.*client \d+ .*aborted.*$/gm) ?? [];
  }

  async stop(): Promise<{ readonly transactions: number; readonly errors: readonly string[] }> {
    // This is how pgbench learns that its time is up.
    this.#child.kill("SIGALRM");
    const timer = setTimeout(() => this.#child.kill("SIGKILL"), 30_000);
    await this.#closed;
    clearTimeout(timer);
    const errors = this.aborts;
    if (errors.length === 0 && this.#child.exitCode !== 0) errors.push(this.#output.slice(-500));
    return { transactions: Number(/actually processed: (\d+)/.exec(this.#output)?.[1] ?? 0), errors };
  }
}
