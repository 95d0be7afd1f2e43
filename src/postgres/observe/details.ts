/** Pending restarts. They need SQL but are only displayed, so an observation barely waits for them. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Session } from "../access/types.js";
import type { PendingRestart } from "../observation.js";
import { readPendingRestart } from "./pending-restart.js";

const waitMs = 200;
/** A failover reloads several times in a row, and needs the SQL worker for itself. */
const settleMs = 1000;

export class ServerDetails {
  pending: PendingRestart = { settings: [], limits: [] };
  readonly #session: Session;
  #reloadedAtUs: number | null = null;
  #dueAtMs = 0;
  #isReading = false;

  constructor(session: Session) {
    this.#session = session;
  }

  /** Reads after each reload, and again a moment later in case the session had not yet received its signal. */
  async refresh(reloadedAtUs: number, isRoutine: boolean): Promise<void> {
    const isFirst = this.#reloadedAtUs === null;
    const hasReloaded = reloadedAtUs !== this.#reloadedAtUs;
    this.#reloadedAtUs = reloadedAtUs;
    if (hasReloaded) this.#dueAtMs = performance.now() + settleMs;
    const isDue = hasReloaded ? isRoutine || isFirst : performance.now() >= this.#dueAtMs;
    if (!isDue || this.#isReading) return;
    if (!hasReloaded) this.#dueAtMs = Number.POSITIVE_INFINITY;
    const reading = this.#read();
    if (hasReloaded) await Promise.race([reading, sleep(waitMs)]);
  }

  async #read(): Promise<void> {
    this.#isReading = true;
    try {
      this.pending = await readPendingRestart((text, values) => this.#session.query(text, values));
    } catch {
      // Usually a locked catalog. The previous values stay until the next attempt.
      this.#dueAtMs = performance.now() + 5 * settleMs;
    } finally {
      this.#isReading = false;
    }
  }
}
