/** Checks in advance that this node could stream from a peer and rewind from it. */

import type pg from "pg";
import { describeError } from "../../control/errors.js";
import { oneRow, withConnection } from "./connection.js";
import { databaseOf, parseConninfo } from "./conninfo.js";
import { LoginError, type LoginFailure } from "./login-error.js";
import { rewindFunctions } from "./replication-role.js";

export interface PeerLoginProblem {
  readonly login: "replication" | "rewind";
  /** "unreachable": the server did not answer, so the login is untested. "refused": an operator has to act. */
  readonly kind: "unreachable" | "refused";
  readonly cause: string;
  readonly fix: string;
}

type Login = PeerLoginProblem["login"];

const options = { application_name: "pg_replica check", query_timeout: 3000, connectionTimeoutMillis: 12_000 };

/** Tests both logins to a primary or a standby. Never throws, and the result contains no secrets. */
export async function checkPeerLogin(dsn: string): Promise<PeerLoginProblem[]> {
  const replication = await withConnection(dsn, { ...options, replication: "true" }, async () => []).catch((error) => [
    loginProblem("replication", dsn, error),
  ]);
  if (replication[0]?.kind === "unreachable") return replication;
  const rewind = await withConnection(dsn, options, (client) => checkPrivileges(client).catch(queryProblem)).catch(
    (error) => [loginProblem("rewind", dsn, error)],
  );
  return [...replication, ...rewind];
}

const neededFunctions = [
  ...rewindFunctions,
  "pg_ls_waldir()",
  "pg_switch_wal()",
  "pg_control_system()",
  "pg_control_checkpoint()",
  // Stands in for CHECKPOINT before PostgreSQL 15. Functions and roles that a version lacks are skipped.
  "pg_start_backup(text, boolean, boolean)",
];

const privilegesSql = `
SELECT quote_ident(current_user) AS role, quote_ident(current_database()) AS database, ARRAY(
  SELECT 'EXECUTE ON FUNCTION pg_catalog.' || signature FROM unnest($1::text[]) AS signature
    WHERE NOT has_function_privilege(to_regprocedure(signature), 'EXECUTE')
  UNION ALL SELECT 'pg_checkpoint' WHERE NOT pg_has_role(to_regrole('pg_checkpoint'), 'USAGE')
  UNION ALL SELECT 'USAGE ON SCHEMA pg_replica' WHERE NOT has_schema_privilege(to_regnamespace('pg_replica'), 'USAGE')
  UNION ALL SELECT 'SELECT ON pg_replica.token' FROM pg_class
    WHERE relname = 'token' AND relnamespace = to_regnamespace('pg_replica') AND NOT has_table_privilege(oid, 'SELECT')
  UNION ALL SELECT 'TEMPORARY ON DATABASE ' || quote_ident(current_database())
    WHERE current_setting('server_version_num')::int < 140000 AND NOT has_database_privilege(current_database(), 'TEMPORARY')
) AS missing`;

async function checkPrivileges(client: pg.Client): Promise<PeerLoginProblem[]> {
  type Row = { role: string; database: string; missing: string[] };
  const { role, database, missing } = await oneRow<Row>(client, privilegesSql, [neededFunctions]);
  if (missing.length === 0) return [];
  const grants = missing.map((privilege) => `GRANT ${privilege} TO ${role};`).join(" ");
  const cause = `role ${role} lacks privileges that a rewind needs: ${missing.join(", ")}`;
  return [{ login: "rewind", kind: "refused", cause, fix: `Run on the primary, in database ${database}: ${grants}` }];
}

function queryProblem(error: unknown): PeerLoginProblem[] {
  const cause = `could not check privileges: ${describeError(error)}`;
  return [{ login: "rewind", kind: "unreachable", cause, fix: "Check the peer's server log and its catalog locks." }];
}

function loginProblem(login: Login, dsn: string, error: unknown): PeerLoginProblem {
  const cause = describeError(error);
  if (!(error instanceof LoginError)) {
    return { login, kind: "refused", cause, fix: "Correct pg_replica.advertise_dsn on the peer." };
  }
  const kind = error.reason === "unreachable" ? "unreachable" : "refused";
  return { login, kind, cause, fix: fixFor(login, dsn, error) };
}

function fixFor(login: Login, dsn: string, { reason, clientAddress = "this node" }: LoginError): string {
  const parameters = parseConninfo(dsn);
  const role = parameters.has("user") ? `role "${parameters.get("user")}"` : "the role";
  const isReplication = login === "replication";
  const database = `database "${isReplication ? "replication" : databaseOf(dsn)}"`;
  const passfile = parameters.get("passfile") || process.env.PGPASSFILE || "~/.pgpass";
  const entry = `the password of ${role} for the peer's host, port and ${database} in ${passfile} on this node`;
  const fixes: Record<LoginFailure, string> = {
    unreachable: "Check that the peer's server is running and that listen_addresses and the firewall admit this node.",
    hba: `Allow ${role} to connect to ${database} from ${clientAddress} in the peer's pg_hba.conf, then reload the peer.`,
    "no-password": `Put ${entry}. The file must have mode 0600.`,
    "wrong-password": `Correct ${entry}, and check that the role exists and its password has not expired.`,
    role: `On the primary, create ${role} or give it the LOGIN attribute.`,
    database: "Name an existing database in pg_replica.advertise_dsn on the peer.",
    privilege: `On the primary, give ${role} ${isReplication ? "the REPLICATION attribute" : `CONNECT on ${database}`}.`,
    "too-many-connections": isReplication
      ? "Raise max_wal_senders, or close unused replication connections to the peer."
      : "Close unused connections to the peer, or raise max_connections or the connection limit of the role or database.",
    "not-installed": "Install pg_replica on this node again; pg_replica_libpq belongs in PostgreSQL's bin directory.",
    other:
      "Try the peer's pg_replica.advertise_dsn with psql as the server's user on this node, and correct what it reports.",
  };
  return fixes[reason];
}
