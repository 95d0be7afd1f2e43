/**
 * Completes a smart shutdown. PostgreSQL counts the agent's sessions as clients and would wait for them forever, while
 * rejecting connections and without a failover. The agent therefore requests a fast shutdown once the other clients
 * have left.
 */
import { describeError } from "../../control/errors.js";
import type { Logger } from "../runtime/logger.js";

export interface SmartStopOptions {
  readonly log: Logger;
  /** True if the postmaster has been asked to stop. */
  readonly isStopping: () => boolean | Promise<boolean>;
  /** Counts the connected clients, excluding this agent. */
  readonly countClients: () => Promise<number>;
  readonly stopFast: () => void;
}

export class SmartStop {
  readonly #options: SmartStopOptions;
  #isNoticed = false;
  #isLooking = false;

  constructor(options: SmartStopOptions) {
    this.#options = options;
  }

  look(): void {
    if (this.#isLooking) return;
    const { log } = this.#options;
    this.#isLooking = true;
    this.#endWhenAlone()
      // A fast shutdown is already in progress, and will also end these sessions.
      .catch((error: unknown) =>
        log.debug(`could not count the clients of the stopping server: ${describeError(error)}`),
      )
      .finally(() => {
        this.#isLooking = false;
      });
  }

  async #endWhenAlone(): Promise<void> {
    const { log, isStopping } = this.#options;
    if (!(await isStopping())) return;
    if (!this.#isNoticed) log.info("smart shutdown requested; waiting for all clients to disconnect");
    this.#isNoticed = true;
    if ((await this.#options.countClients()) === 0) this.#options.stopFast();
  }
}
