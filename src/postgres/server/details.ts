/** Pending restarts and collation versions. They need SQL but are only displayed, so an observation barely waits for them. */
import { setTimeout as sleep } from "node:timers/promises";
import type { CollationVersions } from "../../control/types.js";
import type { Session } from "../access/types.js";
import { readCollationVersions } from "./collations.js";

/** The extension forces these, so another configured value leaves `pending_restart` true permanently. */
const forcedSettings = [
  ...["restart_after_crash", "hot_standby", "wal_log_hints", "wal_retrieve_retry_interval"],
  ...["recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid"],
  "recovery_target_timeline",
  // On PostgreSQL 13.
  "restore_command",
];

// The extension raised these at server start, and would do so again after a restart.
const isRaised = `EXISTS (SELECT FROM pg_file_settings f WHERE lower(f.name) = s.name AND f.error IS NOT NULL
  AND CASE WHEN s.source = 'override' AND s.vartype = 'integer' AND f.setting ~ '^ *[+]?[0-9]{1,9}([.][0-9]*)? *$'
    THEN f.setting::numeric < s.setting::int ELSE s.name = 'wal_level' AND lower(f.setting) = 'minimal' END)`;

const pendingSql = `
SELECT s.name FROM pg_settings s WHERE s.pending_restart AND s.name <> ALL ($1::text[]) AND NOT ${isRaised} ORDER BY s.name`;

const waitMs = 200;
/** A failover reloads several times in a row, and needs the SQL worker for itself. */
const settleMs = 1000;

export class ServerDetails {
  pendingSettings: readonly string[] = [];
  collations: CollationVersions = {};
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
      const pending = await this.#session.query<{ name: string }>(pendingSql, [forcedSettings]);
      this.pendingSettings = pending.map(({ name }) => name);
      this.collations = await readCollationVersions(this.#session);
    } catch {
      // Usually a locked catalog. The previous values stay until the next attempt.
      this.#dueAtMs = performance.now() + 5 * settleMs;
    } finally {
      this.#isReading = false;
    }
  }
}
