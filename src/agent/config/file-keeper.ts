/**
 * Decides when to put pg_replica's lines back into rewritten configuration files (src/postgres/config/own-lines.ts). A repair
 * is reloaded only if the server may have read the damaged files, so that it never applies an operator's edit early.
 */
import { describeError } from "../../control/errors.js";
import type { ServerConfiguration } from "../../postgres/cluster-config/types.js";
import type { NodeContext } from "../context.js";
import { withTimeout } from "../runtime/clock.js";

export interface FileKeeperOptions extends Pick<NodeContext, "log" | "clock"> {
  /** Null on a node without a server. */
  readonly configuration: Pick<ServerConfiguration, "restoreOwnLines" | "reload"> | null;
  readonly isServerUp: () => boolean;
}

const everyMs = 30_000;
const retryMs = 5000;
/** Unless something is about to read the files, their writer may be in the middle of one. */
const quietForMs = 2000;
const checkTimeoutMs = 1000;

export class FileKeeper {
  readonly #options: FileKeeperOptions;
  #running: Promise<void> | null = null;
  #dueAtMs = 0;
  /** The server has read its files since they were last checked. */
  #wasRead = true;
  /** They were repaired since the last reload. */
  #isRepaired = false;
  #problem = "";

  constructor(options: FileKeeperOptions) {
    this.#options = options;
  }

  reloaded(): void {
    this.#wasRead = true;
    this.#dueAtMs = 0;
  }

  /** Call about once a second. */
  poll(): void {
    const isDue = this.#running === null && this.#options.clock.now() >= this.#dueAtMs;
    if (isDue) void this.#start(this.#wasRead ? 0 : quietForMs);
  }

  /** Repairs now, before the files are checked or the server stops: the next start may be one without `prepare`. */
  async check(): Promise<void> {
    if (this.#options.configuration?.restoreOwnLines === undefined) return;
    const fresh = Promise.resolve(this.#running).then(() => this.#start(0));
    await withTimeout(this.#options.clock, checkTimeoutMs, fresh);
  }

  #start(quietMs: number): Promise<void> {
    this.#running ??= this.#run(quietMs).finally(() => {
      this.#running = null;
    });
    return this.#running;
  }

  async #run(quietMs: number): Promise<void> {
    const { configuration, isServerUp, clock, log } = this.#options;
    const wasRead = this.#wasRead;
    this.#wasRead = false;
    this.#dueAtMs = clock.now() + everyMs;
    try {
      await configuration?.restoreOwnLines?.(quietMs, (message) => {
        this.#isRepaired = true;
        log.warning(message);
      });
      this.#problem = "";
      if (!wasRead || !this.#isRepaired) return;
      if (!isServerUp()) return this.#retry(wasRead);
      await configuration?.reload();
      this.#isRepaired = false;
    } catch (error) {
      const problem = `could not restore pg_replica's lines in the configuration files: ${describeError(error)}`;
      if (problem !== this.#problem) log.warning(problem);
      this.#problem = problem;
      this.#retry(wasRead);
    }
  }

  #retry(wasRead: boolean): void {
    this.#wasRead ||= wasRead;
    this.#dueAtMs = Math.min(this.#dueAtMs, this.#options.clock.now() + retryMs);
  }
}
