/** A running server that is to become a member of the cluster: what it says of itself, and how its agent is told. */
import { oneRow, withConnection } from "./connection.js";

/** Facts about it, as one superuser of it sees them. */
export interface Candidate {
  readonly systemIdentifier: string;
  readonly versionNum: number;
  readonly inRecovery: boolean;
  /** The library was loaded at its start. */
  readonly isLoaded: boolean;
  /** Its pg_replica.node_id; "": not set. */
  readonly nodeId: string;
  readonly role: string;
  readonly isSuperuser: boolean;
  /** The extension is there in the database that was connected to. */
  readonly hasExtension: boolean;
}

interface Row {
  system: string;
  version: number;
  in_recovery: boolean;
  libraries: string;
  node_id: string | null;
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
  current_user::text AS role,
  (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) AS is_superuser,
  to_regprocedure('pg_replica._call(text, json)') IS NOT NULL AS has_extension`;

const options = { application_name: "pg_replica add", query_timeout: 20_000 };

/** @throws ConninfoError, or what the server or the network says */
export function inspectCandidate(dsn: string): Promise<Candidate> {
  return withConnection(dsn, options, async (client) => {
    const row = await oneRow<Row>(client, candidateSql);
    return {
      systemIdentifier: row.system,
      versionNum: row.version,
      inRecovery: row.in_recovery,
      isLoaded: row.node_id !== null && /(^|[,/"\s])pg_replica("?\s*(,|$))/.test(row.libraries),
      nodeId: row.node_id ?? "",
      role: row.role,
      isSuperuser: row.is_superuser,
      hasExtension: row.has_extension,
    };
  });
}

/** Asks that server's agent, as SQL on it does. @throws what the agent refuses with, and as `inspectCandidate` */
export function askCandidate(dsn: string, command: string, args: object): Promise<unknown> {
  return withConnection(dsn, options, async (client) => {
    const sql = "SELECT pg_replica._call($1, $2::json) AS answer";
    return (await oneRow<{ answer: unknown }>(client, sql, [command, JSON.stringify(args)])).answer;
  });
}
