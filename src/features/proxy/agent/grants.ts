/**
 * Keeps each lookup role able to connect wherever one of its pooler's roles can, because PgBouncer looks up a password in the
 * client's database. A grant appears in dumps of the database, so it is made only once CONNECT has been revoked from PUBLIC.
 * That fires no event trigger, so the primary polls for changes of the catalogs.
 */

import type { NodeContext } from "../../../agent/context.js";
import { describeError } from "../../../control/errors.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import type { PoolerRoles } from "../adapters/roles.js";
import { poolerRoleName } from "../state/keys.js";

export type GrantAccess = Pick<PoolerRoles, "catalogVersion" | "missingGrants" | "grant">;
type Context = Pick<NodeContext, "state" | "clock" | "log">;

const everyMs = 1000;
const retryMs = 5000;

export class LookupGrants {
  readonly #context: Context;
  readonly #roles: GrantAccess | undefined;
  #findings: readonly Finding[] = [];
  #dueMs = 0;
  /** The lookup roles and the version of the catalogs when no grant was last missing. */
  #completeFor = "";

  constructor(context: Context, roles: GrantAccess | undefined) {
    this.#context = context;
    this.#roles = roles;
  }

  /** The grants that have failed. */
  get findings(): readonly Finding[] {
    return this.#findings;
  }

  /** Call regularly while this node is the writable primary. */
  async poll(): Promise<void> {
    const { state, clock, log } = this.#context;
    if (this.#roles === undefined || clock.now() < this.#dueMs) return;
    this.#dueMs = Number.POSITIVE_INFINITY;
    const names = (state().poolerKeys ?? []).map(poolerRoleName);
    // Other checks report a server that does not answer.
    const missing = names.length === 0 ? [] : await this.#findMissing(this.#roles, names).catch(() => null);
    const findings: Finding[] = [];
    for (const { role, database } of missing ?? []) {
      const grant = `CONNECT on database ${JSON.stringify(database)} to the lookup role "${role}"`;
      try {
        await this.#roles.grant({ role, database });
        log.info(`granted ${grant}`);
      } catch (error) {
        const problem = `logins through a proxy will fail: could not grant ${grant}: ${describeError(error)}`;
        findings.push(warning("pooler", role, problem, "End any open transaction that has changed the database."));
      }
    }
    if (missing !== null) this.#findings = findings;
    this.#dueMs = clock.now() + (missing === null || findings.length > 0 ? retryMs : everyMs);
  }

  async #findMissing(roles: GrantAccess, names: readonly string[]): ReturnType<GrantAccess["missingGrants"]> {
    const inputs = `${await roles.catalogVersion()} ${names}`;
    if (inputs === this.#completeFor) return [];
    const missing = await roles.missingGrants(names);
    if (missing.length === 0) this.#completeFor = inputs;
    return missing;
  }
}
