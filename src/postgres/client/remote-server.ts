/** Inspects a running server that is about to be added to the cluster, and sends requests to its agent. */
import { oneRow, withConnection } from "./connection.js";

/** Facts about the server, as seen by a superuser. */
export interface Candidate {
  readonly systemIdentifier: string;
  readonly versionNum: number;
  readonly inRecovery: boolean;
  /** True if the library was preloaded. */
  readonly isLoaded: boolean;
  /** The server's pg_replica.node_id, or "" if it is not set. */
  readonly nodeId: string;
  /** The server's pg_replica.advertise_dsn, or "" if it is not set. */
  readonly advertiseDsn: string;
  readonly hasSsl: boolean;
  readonly role: string;
  readonly isSuperuser: boolean;
  /** True if the extension exists in the connection's database. */
  readonly hasExtension: boolean;
}

interface Row {
  system: string;
  version: number;
  in_recovery: boolean;
  libraries: string;
  node_id: string | null;
  advertise_dsn: string | null;
  has_ssl: boolean;
  role: string;
  is_superuser: boolean;
  has_extension: boolean;
}

const candidateSql = `
SELECT (SELECT system_identifier::text FROM pg_control_system()) AS system,
  current_setting('server_version_num')::int AS version,
  pg_is_in_recovery() AS in_recovery,
  current_setting('shared_preload_libraries') AS libraries,
  current_setting('pg_replica.node_id', true) AS node_id,
  current_setting('pg_replica.advertise_dsn', true) AS advertise_dsn,
  current_setting('ssl')::boolean AS has_ssl,
  current_user::text AS role,
  (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) AS is_superuser,
  to_regprocedure('pg_replica._call(text, json)') IS NOT NULL AS has_extension`;

const options = { application_name: "pg_replica add", query_timeout: 20_000 };

/** @throws ConninfoError, or the error from the server or network */
export function inspectCandidate(dsn: string): Promise<Candidate> {
  return withConnection(dsn, options, async (client) => {
    const row = await oneRow<Row>(client, candidateSql);
    return {
      systemIdentifier: row.system,
      versionNum: row.version,
      inRecovery: row.in_recovery,
      isLoaded: row.node_id !== null && /(^|[,/"\s])pg_replica("?\s*(,|$))/.test(row.libraries),
      nodeId: row.node_id ?? "",
      advertiseDsn: row.advertise_dsn ?? "",
      hasSsl: row.has_ssl,
      role: row.role,
      isSuperuser: row.is_superuser,
      hasExtension: row.has_extension,
    };
  });
}

/**
 * Sends a request to that server's agent through SQL.
 * @throws the agent's error, or the same errors as `inspectCandidate`
 */
export function askCandidate(dsn: string, command: string, args: object): Promise<unknown> {
  return withConnection(dsn, options, async (client) => {
    const sql = "SELECT pg_replica._call($1, $2::json) AS answer";
    return (await oneRow<{ answer: unknown }>(client, sql, [command, JSON.stringify(args)])).answer;
  });
}
