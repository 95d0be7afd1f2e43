/** Pending restarts and collation versions. They need SQL but are only displayed, so an observation barely waits for them. */

import { setTimeout as sleep } from "node:timers/promises";
import type { CollationVersions } from "../../control/peers/gossip.js";
import { architectureKey, architectureOf, machineSql } from "../../control/values/architecture.js";
import type { Row, Session, Statements } from "../access/types.js";
import type { PendingRestart } from "../observation.js";
import { readPendingRestart } from "./pending-restart.js";

const waitMs = 200;
/** A failover reloads several times in a row, and needs the SQL worker for itself. */
const settleMs = 1000;

export class ServerDetails {
  pending: PendingRestart = { settings: [], limits: [] };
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
      this.pending = await readPendingRestart((text, values) => this.#session.query(text, values));
      this.collations = await readCollationVersions(this.#session);
    } catch {
      // Usually a locked catalog. The previous values stay until the next attempt.
      this.#dueAtMs = performance.now() + 5 * settleMs;
    } finally {
      this.#isReading = false;
    }
  }
}

interface ProviderRow extends Row {
  /** As in pg_collation.collprovider. */
  provider: string;
  version: string;
}

const libraries: Readonly<Record<string, string>> = { c: "libc", i: "ICU" };

// Only the databases' default collations are checked. The C collation does not depend on a library.
const collationsSql = `
SELECT DISTINCT d.datlocprovider AS provider, pg_database_collation_actual_version(d.oid) AS version
FROM pg_database d WHERE d.datallowconn AND pg_database_collation_actual_version(d.oid) IS NOT NULL`;

/** Before PostgreSQL 15, databases have no collation version, so use the version of any of the library's locales. */
const collationsSqlBefore15 = `
SELECT DISTINCT c.collprovider AS provider, pg_collation_actual_version(c.oid) AS version
FROM pg_collation c
WHERE c.collprovider = 'c' AND c.collcollate !~* '^(C|POSIX)(\\.|$)' AND pg_collation_actual_version(c.oid) IS NOT NULL
  AND EXISTS (SELECT FROM pg_database d WHERE d.datallowconn AND d.datcollate !~* '^(C|POSIX)(\\.|$)')`;

/**
 * Indexes are copied in the order that the source's collation library defined, so lookups can miss rows under another version
 * (https://wiki.postgresql.org/wiki/Locale_data_changes).
 */
async function readCollationVersions(statements: Statements): Promise<CollationVersions> {
  const [server] = await statements.query<{ version: number; machine: string | null }>(
    `SELECT current_setting('server_version_num')::int AS version, ${machineSql} AS machine`,
  );
  const { version = 0, machine } = server ?? {};
  const rows = await statements.query<ProviderRow>(version >= 150_000 ? collationsSql : collationsSqlBefore15);
  const known = rows.flatMap(({ provider, version }) => {
    const library = libraries[provider];
    return library === undefined ? [] : [[library, version] as const];
  });
  return {
    ...Object.fromEntries(known),
    ...(machine && { [architectureKey]: architectureOf(machine) }),
  };
}
