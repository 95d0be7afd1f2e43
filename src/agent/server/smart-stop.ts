/**
 * A smart shutdown ends when the last client has left, and to PostgreSQL the agent's own sessions are clients: it would never
 * end, while nobody can connect any more and no other node takes over. So the agent asks for a fast one in their place.
 */
import { describeError } from "../../control/errors.js";
import type { Logger } from "../runtime/logger.js";

export interface SmartStopOptions {
  readonly log: Logger;
  /** Whether somebody has asked the postmaster to stop. */
  readonly isStopping: () => boolean | Promise<boolean>;
  /** How many clients are connected, without this agent. */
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
      // A fast shutdown is under way already, and ends these sessions too.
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
