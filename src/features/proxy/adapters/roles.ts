/** The roles with which poolers look up secrets (extension/config/pooler_lookup.c). They need a writable server. */

import pg from "pg";
import { identifier } from "../../../postgres/access/identifier.js";
import type { Statements } from "../../../postgres/access/types.js";
import { ordinaryRoles } from "../state/rules.js";
import { catalogVersionSql } from "./catalog-version.js";

type Grant = { readonly role: string; readonly database: string };

export interface LookupRole {
  readonly name: string;
  readonly clusterId: string;
  /** The SCRAM secret of its own password. */
  readonly verifier: string;
  /** The roles that it may look up, which may include `ordinaryRoles`. */
  readonly users: readonly string[];
}

export type LoginLimits = {
  /** The number of connections that the server accepts from roles without special privileges. */
  readonly connections: number;
  /** The oldest databases that each lookup role may connect to. */
  readonly databases: Readonly<Record<string, readonly string[]>>;
};

const loginLimitsSql = `SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true)::int, 0) AS connections,
  (SELECT coalesce(json_object_agg(r.rolname, ARRAY(
     SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit NOT IN (-2, 0)
        AND has_database_privilege(r.oid, oid, 'CONNECT') ORDER BY oid LIMIT 50)), '{}')
     FROM pg_roles r WHERE r.rolname = ANY ($1::name[])) AS databases`;

/** Follows the memberships to the grants, because testing every role against every database would hold the SQL worker for seconds. */
const missingGrantsSql = `WITH RECURSIVE
  listed AS (
    SELECT l.oid, l.rolname, replace(quoted[1], '""', '"') AS entry
      FROM pg_roles l, unnest(l.rolconfig) setting, regexp_matches(setting, '"((?:[^"]|"")*)"', 'g') quoted
     WHERE l.rolname = ANY ($1::name[]) AND starts_with(setting, 'pg_replica.pooler_roles=')),
  served (entry, member, role) AS (
    SELECT entry, u.oid, u.oid FROM pg_authid u, unnest(ARRAY[u.rolname::text,
           CASE WHEN u.rolcanlogin AND NOT (u.rolsuper OR u.rolreplication OR u.rolcreaterole)
                 AND NOT starts_with(u.rolname::text, 'pgreplica_pooler_') THEN $2::text END]) entry
     WHERE (entry IN (SELECT entry FROM listed)) IS TRUE
    UNION SELECT entry, s.member, m.roleid FROM served s JOIN pg_auth_members m ON m.member = s.role),
  closed AS (
    SELECT oid, datname, datacl FROM pg_database
     WHERE datallowconn AND datconnlimit <> -2 AND NOT has_database_privilege('public', oid, 'CONNECT')),
  granted AS MATERIALIZED (
    SELECT d.oid, d.datname, a.grantee FROM closed d, aclexplode(d.datacl) a WHERE a.privilege_type = 'CONNECT'),
  held AS MATERIALIZED (
    SELECT DISTINCT entry, role FROM served
     WHERE (role IN (SELECT grantee FROM granted)) IS TRUE AND pg_has_role(member, role, 'USAGE')),
  usable AS MATERIALIZED (
    SELECT entry, oid, datname FROM held JOIN granted ON grantee = role
    UNION SELECT entry, d.oid, datname FROM listed JOIN pg_authid u ON u.rolname::text = entry AND u.rolsuper, closed d)
  SELECT DISTINCT l.rolname AS role, datname AS database FROM listed l JOIN usable d USING (entry)
   WHERE ((l.oid, d.oid) IN (SELECT grantee, oid FROM granted)) IS FALSE AND NOT has_database_privilege(l.oid, d.oid, 'CONNECT')`;

export class PoolerRoles {
  readonly #sql: Statements;

  constructor(sql: Statements) {
    this.#sql = sql;
  }

  /** Creates or updates the role. @returns the databases that its users, and now the role too, may connect to */
  async admit({ name, clusterId, verifier, users }: LookupRole): Promise<string[]> {
    const role = identifier(name);
    const list = users.map(pg.escapeIdentifier).join(",");
    const [before] = await this.#sql.query<{ isCurrent: boolean | null }>(
      `SELECT $2 = ANY (rolconfig) AS "isCurrent" FROM pg_roles WHERE rolname = $1`,
      [name, `pg_replica.pooler_roles=${list}`],
    );
    const attributes = "LOGIN NOSUPERUSER NOCREATEDB NOCREATEROLE NOREPLICATION NOBYPASSRLS NOINHERIT";
    await this.#execute([
      `${before ? "ALTER" : "CREATE"} ROLE ${role} ${attributes} PASSWORD ${pg.escapeLiteral(verifier)} VALID UNTIL 'infinity'`,
      `COMMENT ON ROLE ${role} IS ${pg.escapeLiteral(comment(clusterId))}`,
      `ALTER ROLE ${role} SET pg_replica.pooler_roles = ${pg.escapeLiteral(list)}`,
      // These override what the owner of a database may set.
      `ALTER ROLE ${role} SET search_path = pg_catalog`,
      `ALTER ROLE ${role} SET role = 'none'`,
      `ALTER ROLE ${role} SET default_transaction_read_only = on`,
    ]);
    // A session keeps the list that it started with.
    if (!before?.isCurrent) await this.#endSessions(name);
    for (const missing of await this.missingGrants([name])) await this.grant(missing);
    const databases = await this.#sql.query<{ name: string }>(
      `SELECT d.datname AS name FROM pg_database d
        WHERE d.datallowconn AND d.datconnlimit <> -2 AND has_database_privilege($1::name, d.oid, 'CONNECT')
        ORDER BY d.datistemplate, d.oid DESC`,
      [name],
    );
    return databases.map((database) => database.name);
  }

  /** The databases that these lookup roles cannot connect to, although one of their users can. */
  missingGrants(names: readonly string[]): Promise<Grant[]> {
    return this.#sql.query<Grant>(missingGrantsSql, [names, ordinaryRoles]);
  }

  async loginLimits(names: readonly string[]): Promise<LoginLimits | undefined> {
    return (await this.#sql.query<LoginLimits>(loginLimitsSql, [names]))[0];
  }

  /** Changes whenever the result of `missingGrants` may. */
  async catalogVersion(): Promise<string> {
    const [row] = await this.#sql.query<{ version: string }>(catalogVersionSql);
    return row?.version ?? "";
  }

  async grant({ role, database }: Grant): Promise<void> {
    await this.#execute([`GRANT CONNECT ON DATABASE ${identifier(database)} TO ${identifier(role)}`]);
  }

  /** A copy of the data, such as a standby cluster, also has the roles of another cluster. Those are left out. */
  async list(clusterIds: readonly string[]): Promise<string[]> {
    const rows = await this.#sql.query<{ name: string }>(
      `SELECT rolname AS name FROM pg_roles
        WHERE starts_with(rolname::text, 'pgreplica_pooler_') AND shobj_description(oid, 'pg_authid') = ANY ($1::text[])`,
      [clusterIds.map(comment)],
    );
    return rows.map(({ name }) => name);
  }

  /** Ends the role's access, also in its open sessions. */
  async disable(name: string): Promise<void> {
    await this.#execute([`ALTER ROLE ${identifier(name)} NOLOGIN PASSWORD NULL`]);
    await this.#endSessions(name);
  }

  /** @throws ServerError if objects depend on the role */
  async drop(name: string): Promise<void> {
    const role = identifier(name);
    const granted = await this.#sql.query<{ name: string }>(
      `SELECT DISTINCT d.datname AS name FROM pg_database d, aclexplode(d.datacl) a, pg_roles r
        WHERE a.grantee = r.oid AND r.rolname = $1`,
      [name],
    );
    await this.#execute([
      ...granted.map((database) => `REVOKE ALL ON DATABASE ${identifier(database.name)} FROM ${role}`),
      `DROP ROLE ${role}`,
    ]);
  }

  async #endSessions(name: string): Promise<void> {
    await this.#sql.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", [name]);
  }

  /** In one transaction. */
  async #execute(statements: readonly string[]): Promise<void> {
    await this.#sql.query(statements.join("; "));
  }
}

function comment(clusterId: string): string {
  return `Looks up passwords for a pooler of pg_replica cluster ${clusterId}`;
}
