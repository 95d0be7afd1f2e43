/** A libpq client that commits every 10 ms and reconnects 50 ms after an error. It has only the timeouts of its URL. */
import { type ChildProcess, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { noticeableMs } from "./result.js";

export const table = "orders";

export interface Login {
  readonly url: string;
  readonly password: string;
}

export class Application {
  readonly commitsMs: number[] = [];
  readonly errors: Array<{ readonly atMs: number; readonly text: string }> = [];
  readonly #child: ChildProcess;
  /** The first commit after the last error or pause. */
  #smoothSinceMs: number | null = null;

  /** @param writer the program of test/clients/writer.c */
  constructor(writer: string, { url, password }: Login) {
    const sql = `INSERT INTO ${table} VALUES (0) RETURNING 0`;
    const child = spawn(writer, [url, sql], { env: { PGPASSWORD: password } });
    createInterface(child.stdout).on("line", () => {
      const nowMs = performance.now();
      if (this.smoothMs === 0) this.#smoothSinceMs = nowMs;
      this.commitsMs.push(nowMs);
    });
    createInterface(child.stderr).on("line", (text) => {
      // The other lines continue a message, or are notices.
      if (!text.startsWith("failed: ")) return;
      this.errors.push({ atMs: performance.now(), text });
      this.#smoothSinceMs = null;
    });
    this.#child = child;
  }

  /** How long it has now been writing without an error or a pause. */
  get smoothMs(): number {
    const nowMs = performance.now();
    const isWriting = nowMs - (this.commitsMs.at(-1) ?? Number.NEGATIVE_INFINITY) < noticeableMs;
    return isWriting && this.#smoothSinceMs !== null ? nowMs - this.#smoothSinceMs : 0;
  }

  stop(): void {
    this.#child.kill("SIGKILL");
  }
}
