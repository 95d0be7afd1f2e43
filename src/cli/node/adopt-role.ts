/** Logs in to a running server before it is adopted, to check the role in --advertise-dsn and that Patroni has left. */
import { describeError } from "../../control/errors.js";
import { oneRow, withConnection } from "../../postgres/client/connection.js";
import { databaseOf, parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { LoginError } from "../../postgres/client/login-error.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { CliError } from "../errors.js";
import type { NodeFlags } from "./node-options.js";

interface RoleRow {
  readonly role: string;
  readonly rolsuper: boolean;
  readonly rolreplication: boolean;
  readonly patroni: boolean;
}

interface LocalSocket {
  readonly port: string;
  readonly socketDirectory: string;
}

const roleSql = `SELECT rolname::text AS role, rolsuper, rolreplication,
  EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'
    AND application_name IN ('Patroni', 'Patroni heartbeat', 'Patroni restapi')) AS patroni
  FROM pg_roles WHERE rolname = current_user`;

/**
 * @param local used if the server does not accept connections at its advertised address yet
 * @returns remarks for the operator about what could not be checked
 * @throws CliError if the role, its password or its database is unusable
 */
export async function checkAdvertisedRole(flags: NodeFlags, isRunning: boolean, local: LocalSocket): Promise<string[]> {
  const dsn = flags.advertiseDsn;
  if (dsn === undefined) return [];
  const user = parseConninfo(dsn).get("user") ?? "(the system user's name)";
  const unchecked = `not checked: whether role "${user}" is a superuser and can log in`;
  if (!isRunning) return [`${unchecked} (the server is stopped)`];
  const major = dataMajor(flags.pgdata) ?? 0;
  const remote = await checkRole(dsn, user, major);
  if (!(remote instanceof LoginError)) return warnOfPatroni(remote, flags);
  // With a replication role, no other node logs in as the superuser, who may have no password (as on Debian).
  if (flags.replicationUser === undefined) requirePassword(remote, user);
  // The cluster does not depend on this login, so a missing password or pg_hba.conf entry is not an error.
  const bySocket = await checkRole(socketDsn(dsn, local), user, major);
  if (bySocket instanceof LoginError) return [`${unchecked} (${remote.message}; ${bySocket.message})`];
  const remarks = warnOfPatroni(bySocket, flags);
  if (remote.reason === "no-password") return remarks;
  return [...remarks, `not checked: the login at the address in --advertise-dsn (${remote.message})`];
}

/** It is not an error, because a Patroni that is paused leaves the server alone. */
function warnOfPatroni({ patroni }: RoleRow, { pgdata }: NodeFlags): string[] {
  if (!patroni) return [];
  return [`warning: Patroni is still connected to the server in "${pgdata}"; pause it and stop it on every node first`];
}

/** Redirects `dsn` to the local Unix socket, where libpq cannot meet a demand for encryption. */
export function socketDsn(dsn: string, { socketDirectory: host, port }: LocalSocket): string {
  const relaxed = { channel_binding: "disable", gssencmode: "disable", require_auth: null };
  return withParameters(dsn, { host, hostaddr: "", port, ...relaxed });
}

/** @returns the role, or why the login failed. @throws CliError if the role is unusable from any address */
async function checkRole(dsn: string, user: string, plainMajor: number): Promise<LoginError | RoleRow> {
  const options = { application_name: "pg_replica init", plainMajor };
  const result = await withConnection(dsn, options, (client) => oneRow<RoleRow>(client, roleSql)).catch((error) =>
    error instanceof LoginError ? error : new LoginError("other", describeError(error)),
  );
  if (!(result instanceof LoginError)) {
    requireSuperuser(result);
    return result;
  }
  if (result.reason === "role") {
    throw new CliError(
      "no-role",
      `role "${user}" in --advertise-dsn cannot log in: ${result.message}`,
      `Run CREATE ROLE "${user}" LOGIN SUPERUSER REPLICATION PASSWORD ..., or name another role.`,
    );
  }
  if (result.reason === "database") {
    const message = `--advertise-dsn: database "${databaseOf(dsn)}" does not exist`;
    throw new CliError("no-database", message, "Name a database that exists: dbname=postgres.");
  }
  return result;
}

function requireSuperuser({ role, rolsuper, rolreplication }: RoleRow): void {
  if (rolsuper) return;
  const lacks = rolreplication ? "SUPERUSER" : "SUPERUSER and REPLICATION";
  throw new CliError(
    "weak-role",
    `role "${role}" in --advertise-dsn lacks ${lacks}: the other nodes use it to rewind and clone`,
    `Run ALTER ROLE "${role}" SUPERUSER REPLICATION, or name another role.`,
  );
}

function requirePassword({ reason, message }: LoginError, user: string): void {
  if (reason !== "no-password" && reason !== "wrong-password") return;
  throw new CliError(
    "wrong-password",
    `role "${user}" in --advertise-dsn cannot log in: ${message}`,
    "The role must exist, and the password file (passfile=FILE or ~/.pgpass) must hold its password for that host and port.",
  );
}
