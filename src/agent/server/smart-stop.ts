/**
 * Completes a smart shutdown. PostgreSQL counts the agent's sessions as clients and would wait for them forever, while
 * rejecting connections and without a failover. The agent therefore requests a fast shutdown once the other clients
 * have left.
 */

import { describeError } from "../../control/errors.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Logger } from "../runtime/logger.js";

export interface SmartStopOptions {
  readonly log: Logger;
  /** True if the postmaster has been asked to stop. */
  readonly isStopping: () => boolean | Promise<boolean>;
  /** Counts the connected clients, excluding this agent. */
  readonly countClients: () => Promise<number>;
  readonly stopFast: () => void;
}

const waitsForClients = warning(
  "shutdown",
  "server",
  "a smart shutdown rejects new connections, and no node takes over until the last client has left",
  'Disconnect the clients, or run "pg_ctl stop --mode fast" on this node.',
);

export class SmartStop {
  readonly #options: SmartStopOptions;
  #isNoticed = false;
  #isChecking = false;
  #hasClients = false;

  constructor(options: SmartStopOptions) {
    this.#options = options;
  }

  get findings(): readonly Finding[] {
    return this.#hasClients ? [waitsForClients] : [];
  }

  poll(): void {
    if (this.#isChecking) return;
    const { log } = this.#options;
    this.#isChecking = true;
    this.#endWhenAlone()
      // A fast shutdown is already in progress, and will also end these sessions.
      .catch((error: unknown) => {
        this.#hasClients = false;
        log.debug(`could not count the clients of the stopping server: ${describeError(error)}`);
      })
      .finally(() => {
        this.#isChecking = false;
      });
  }

  async #endWhenAlone(): Promise<void> {
    const { log, isStopping } = this.#options;
    if (!(await isStopping())) return;
    // postmaster.pid does not show the mode. Only a server in a smart shutdown still answers.
    this.#hasClients = (await this.#options.countClients()) > 0;
    if (!this.#hasClients) return this.#options.stopFast();
    if (!this.#isNoticed) log.info("smart shutdown requested; waiting for all clients to disconnect");
    this.#isNoticed = true;
  }
}
