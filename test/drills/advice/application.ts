// An application that writes all the time, reconnects after an error, and remembers which rows were acknowledged.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { bindir } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { intoNamespace } from "../../lab/namespaces.js";
import { asApplication } from "../packages/application-host.js";
import { pollMs, timeoutMs } from "../packages/machine.js";
import type { Host } from "./host.js";

/** The keys are random, because a sequence can issue the value of a lost row again. */
const createTable = "CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid())";
const insert = "INSERT INTO orders DEFAULT VALUES RETURNING id, left(pg_walfile_name(pg_current_wal_lsn()), 8)";

/** How far back the commits reach that asynchronous mode may lose when a primary fails while its standbys stream. */
const lastCommitsMs = 5000;

interface Row {
  readonly id: string;
  readonly timeline: string;
  readonly acknowledgedAtMs: number;
}

export class Application {
  readonly #host: Pick<Host, "network" | "machine">;
  #url = "";
  #rows: Row[] = [];
  #lastError = "";
  #stopWriting: (() => Promise<void>) | null = null;
  #mayLose: (row: Row) => boolean = () => false;

  /** It runs this machine's psql in the network of `host`, as the role `app` with the password `app`. */
  constructor(host: Pick<Host, "network" | "machine">) {
    this.#host = host;
  }

  get url(): string {
    return this.#url;
  }

  /** Starts to write, or goes on writing through another URL. */
  async connectTo(url: string): Promise<void> {
    await this.stop();
    this.#url = url;
    await waitFor(`a connection to ${url}`, () => this.query(createTable).then(() => true), timeoutMs, pollMs);
    const stopping = new AbortController();
    const writing = this.#write(stopping.signal);
    this.#stopWriting = () => {
      stopping.abort();
      return writing;
    };
  }

  async stop(): Promise<void> {
    await this.#stopWriting?.();
    this.#stopWriting = null;
  }

  query(statement: string): Promise<string> {
    return asApplication(this.#host.network, this.#host.machine.fromOutside(this.#url), statement);
  }

  /** Waits for another acknowledged row. */
  async waitForWrite(): Promise<void> {
    const count = this.#rows.length;
    const hasWritten = () => this.#rows.length > count || this.#lastError;
    await waitFor("the application to write", hasWritten, timeoutMs);
  }

  /** Until the next `checkRows`, a primary that is replaced may lose its last commits, as asynchronous mode allows. */
  allowLossOfLastCommits(): void {
    const earlier = this.#mayLose;
    this.#mayLose = (row) => earlier(row) || this.#isAmongLastCommits(row);
  }

  /** Until the next `checkRows`, the rows that were acknowledged between `sinceMs` and now may be missing. */
  allowLossSince(sinceMs: number): void {
    const [earlier, untilMs] = [this.#mayLose, Date.now()];
    this.#mayLose = (row) => earlier(row) || (row.acknowledgedAtMs >= sinceMs && row.acknowledgedAtMs <= untilMs);
  }

  /** Asserts that the primary has every acknowledged row whose loss was not allowed. Returns the IDs of the rows that it has. */
  async checkRows(): Promise<readonly string[]> {
    const acknowledged = [...this.#rows];
    const present = new Set((await this.query("SELECT id FROM orders")).split("\n"));
    const missing = new Set(acknowledged.filter(({ id }) => !present.has(id)));
    const lost = [...missing].filter((row) => !this.#mayLose(row));
    assert.deepEqual(lost, [], `${lost.length} of ${acknowledged.length} acknowledged rows are missing`);
    this.#rows = this.#rows.filter((row) => !missing.has(row));
    this.#mayLose = () => false;
    return acknowledged.filter((row) => !missing.has(row)).map(({ id }) => id);
  }

  #isAmongLastCommits({ timeline, acknowledgedAtMs }: Row): boolean {
    const last = this.#rows.findLast((row) => row.timeline === timeline) ?? assert.fail();
    return last !== this.#rows.at(-1) && last.acknowledgedAtMs - acknowledgedAtMs <= lastCommitsMs;
  }

  /** Like the tutorial's client, it has no timeout, so the proxy must close a connection that leads nowhere. */
  async #write(signal: AbortSignal): Promise<void> {
    const [program = "", ...args] = [
      ...intoNamespace(this.#host.network),
      `${bindir}/psql`,
      "-wXAtq",
      this.#host.machine.fromOutside(this.#url),
    ];
    while (!signal.aborted) {
      const psql = spawn(program, args, { env: { ...process.env, PGPASSWORD: "app" } });
      const kill = () => psql.kill("SIGKILL");
      signal.addEventListener("abort", kill);
      // psql may have exited, if it could not connect.
      psql.stdin.on("error", () => undefined).end(`${insert} \\watch 0.2\n`);
      psql.stderr.setEncoding("utf8").on("data", (text: string) => {
        this.#lastError = text;
      });
      createInterface({ input: psql.stdout }).on("line", (line) => {
        const [id = "", timeline] = line.split("|");
        if (timeline !== undefined) this.#rows.push({ id, timeline, acknowledgedAtMs: Date.now() });
      });
      await once(psql, "close");
      signal.removeEventListener("abort", kill);
      await sleep(pollMs);
    }
  }
}
