/** The passwords and sessions of the roles with which the nodes log in. */
import { identifier } from "./identifier.js";
import type { Statements } from "./types.js";

export type RoleLogin = {
  /** The SCRAM secret or other hash. Empty if the role has no password. */
  readonly verifier: string;
  readonly isSuspended: boolean;
};

export type RoleSession = { readonly role: string; readonly address: string; readonly application: string };

export interface LoginRoles {
  /** Resolves with undefined if the role does not exist. */
  read(role: string): Promise<RoleLogin | undefined>;
  /** Rejects the role's password until the next `setVerifier`. Needs a writable server. */
  suspend(role: string): Promise<void>;
  /** Needs a writable server. */
  setVerifier(role: string, verifier: string): Promise<void>;
  /** Lists the sessions over TCP, except those of pg_replica itself. */
  clients(roles: readonly string[]): Promise<readonly RoleSession[]>;
  /** Ends the sessions over TCP that do not come from one of `addresses`. */
  endSessions(roles: readonly string[], addresses: readonly string[]): Promise<void>;
}

const sessionsOfRoles = "FROM pg_stat_activity WHERE usename::text = ANY ($1::text[]) AND client_addr IS NOT NULL";

export function createLoginRoles(sql: Statements): LoginRoles {
  return {
    async read(role) {
      const [login] = await sql.query<RoleLogin>(
        `SELECT coalesce(rolpassword, '') AS verifier, rolvaliduntil IS NOT DISTINCT FROM '-infinity' AS "isSuspended"
           FROM pg_authid WHERE rolname::text = $1`,
        [role],
      );
      return login;
    },
    async suspend(role) {
      await sql.query(`ALTER ROLE ${identifier(role)} VALID UNTIL '-infinity'`);
    },
    async setVerifier(role, verifier) {
      if (!/^SCRAM-SHA-256\$[\w+/=:$]+$/.test(verifier)) throw new TypeError("not a SCRAM secret");
      await sql.query(`ALTER ROLE ${identifier(role)} PASSWORD '${verifier}' VALID UNTIL 'infinity'`);
    },
    clients: (roles) =>
      sql.query<RoleSession>(
        `SELECT DISTINCT usename::text AS role, host(client_addr) AS address, application_name AS application
           ${sessionsOfRoles} AND application_name !~ '^pg_replica( |$|_[0-9]+$)' ORDER BY 1, 2, 3 LIMIT 10`,
        [roles],
      ),
    async endSessions(roles, addresses) {
      await sql.query(`SELECT pg_terminate_backend(pid) ${sessionsOfRoles} AND client_addr <> ALL ($2::inet[])`, [
        roles,
        addresses,
      ]);
    },
  };
}
