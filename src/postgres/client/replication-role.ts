/** Creates the role named by pg_replica.replication_user, which can read all data but change nothing. */
import pg from "pg";
import { scramVerifier } from "./scram.js";

export interface ReplicationRole {
  readonly name: string;
  /** Used only if the role does not exist yet. Null creates it without a password. */
  readonly password: string | null;
  /** PostgreSQL's major version. */
  readonly major: number;
}

/** What pg_rewind calls on its source (PostgreSQL's documentation of pg_rewind, "Notes"). */
export const rewindFunctions = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];

/**
 * Returns single-line statements to run in the agents' database, because function grants are per database. They are
 * idempotent, and an existing role keeps its password.
 */
export function replicationRoleSql({ name, password, major }: ReplicationRole): string[] {
  const role = pg.escapeIdentifier(name);
  const create = `CREATE ROLE ${role}${password === null ? "" : ` PASSWORD ${pg.escapeLiteral(scramVerifier(password))}`}`;
  const missing = `NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = ${pg.escapeLiteral(name)})`;
  // A hardened database has revoked these from PUBLIC. pg_rewind 13 creates a temporary table.
  const onDatabase = ["CONNECT", ...(major < 14 ? ["TEMPORARY"] : [])].map((privilege) => {
    const grantee = pg.escapeLiteral(name);
    const grant = `pg_catalog.format('GRANT ${privilege} ON DATABASE %I TO %I', pg_catalog.current_database(), ${grantee})`;
    return `IF NOT pg_catalog.has_database_privilege(${grantee}, pg_catalog.current_database(), '${privilege}') THEN EXECUTE ${grant}; END IF;`;
  });
  const body = `BEGIN IF ${missing} THEN ${create}; END IF; ${onDatabase.join(" ")} END`;
  return [
    `DO ${pg.escapeLiteral(body)}`,
    `ALTER ROLE ${role} LOGIN REPLICATION`,
    // Needed to read pg_replica.token and list WAL files.
    `GRANT pg_monitor TO ${role}`,
    // Needed by a rewind, to complete a segment that it has to fetch.
    `GRANT EXECUTE ON FUNCTION pg_catalog.pg_switch_wal() TO ${role}`,
    ...rewindFunctions.map((signature) => `GRANT EXECUTE ON FUNCTION pg_catalog.${signature} TO ${role}`),
    // Needed after a promotion, so that pg_rewind does not read the old timeline from pg_control.
    major >= 15
      ? `GRANT pg_checkpoint TO ${role}`
      : `GRANT EXECUTE ON FUNCTION pg_catalog.pg_start_backup(text, boolean, boolean) TO ${role}`,
  ];
}
