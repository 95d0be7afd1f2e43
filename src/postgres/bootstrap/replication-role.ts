/** The role of pg_replica.replication_user: it can read all data, as every copy must, and change nothing. */
import { createHash, createHmac, pbkdf2Sync, randomBytes } from "node:crypto";
import pg from "pg";

export interface ReplicationRole {
  readonly name: string;
  /** Only for a role that is not there yet; null: it gets none. */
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
 * Statements of one line each, for the database that the agents use (functions are granted in each database). They can be
 * run again; a role that exists keeps its password.
 */
export function replicationRoleSql({ name, password, major }: ReplicationRole): string[] {
  const role = pg.escapeIdentifier(name);
  const create = `CREATE ROLE ${role}${password === null ? "" : ` PASSWORD ${pg.escapeLiteral(scramVerifier(password))}`}`;
  const missing = `NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = ${pg.escapeLiteral(name)})`;
  const body = `BEGIN IF ${missing} THEN ${create}; END IF; END`;
  return [
    `DO ${pg.escapeLiteral(body)}`,
    `ALTER ROLE ${role} LOGIN REPLICATION`,
    // Reads pg_replica.token and the names of WAL files.
    `GRANT pg_monitor TO ${role}`,
    // Only a segment that is written to its end can be taken over (`bringForkSegment`).
    `GRANT EXECUTE ON FUNCTION pg_catalog.pg_switch_wal() TO ${role}`,
    ...rewindFunctions.map((signature) => `GRANT EXECUTE ON FUNCTION pg_catalog.${signature} TO ${role}`),
    // After a promotion pg_rewind must not read the old timeline in pg_control.
    major >= 15
      ? `GRANT pg_checkpoint TO ${role}`
      : `GRANT EXECUTE ON FUNCTION pg_catalog.pg_start_backup(text, boolean, boolean) TO ${role}`,
  ];
}

const iterations = 4096;

/** What PostgreSQL keeps of a password (RFC 5803), so that the password itself is in no statement and in no log. */
export function scramVerifier(password: string, salt: Buffer = randomBytes(16)): string {
  const salted = pbkdf2Sync(password.normalize("NFKC"), salt, iterations, 32, "sha256");
  const key = (text: string) => createHmac("sha256", salted).update(text).digest();
  const stored = createHash("sha256").update(key("Client Key")).digest("base64");
  return `SCRAM-SHA-256$${iterations}:${salt.toString("base64")}$${stored}:${key("Server Key").toString("base64")}`;
}
