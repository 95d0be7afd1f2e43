/** `init --replication-user`: creates the role, or grants an existing role the privileges that it lacks. */

import { describeError } from "../../control/errors.js";
import { noStatementLogging } from "../../postgres/access/session-settings.js";
import { withConnection } from "../../postgres/client/connection.js";
import { databaseOf, findPassword, withParameters } from "../../postgres/client/conninfo.js";
import { replicationRoleSql } from "../../postgres/client/replication-role.js";
import type { Configured } from "../../postgres/config/settings.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { runSingleUserSql } from "../../postgres/server/tools.js";
import { CliError } from "../errors.js";
import { type NodeFlags, needsPassword } from "./node-options.js";

/**
 * Describes the change, or returns null without --replication-user.
 * @throws CliError if the role's password cannot be found
 */
export function planReplicationRole(flags: NodeFlags): string | null {
  const role = flags.replicationUser;
  if (role === undefined) return null;
  passwordOf(flags, role);
  return `role ${role}: created if missing, with LOGIN, REPLICATION and the privileges that pg_rewind needs`;
}

/** Creates the role on a stopped server. @throws CliError, ToolError */
export async function makeReplicationRole(flags: NodeFlags, server: Configured): Promise<void> {
  const statements = statementsFor(flags);
  if (statements.length > 0)
    await runSingleUserSql({ ...server, database: databaseOf(flags.advertiseDsn ?? ""), statements });
}

/** Creates the role on a running server. @param dsns connection strings of a superuser, tried in order */
export async function addReplicationRole(flags: NodeFlags, dsns: readonly string[]): Promise<void> {
  const statements = statementsFor(flags);
  if (statements.length === 0) return;
  const options = { application_name: "pg_replica init", plainMajor: dataMajor(flags.pgdata) ?? 0 };
  const problems: string[] = [];
  for (const dsn of flags.superuserDsn ? [flags.superuserDsn] : dsns) {
    try {
      await withConnection(dsn, options, async (client) => {
        // One of the statements has the password's verifier.
        await client.query(
          "SELECT set_config(key, value, false) FROM json_each_text($1) JOIN pg_settings ON name = key WHERE setting <> value",
          [JSON.stringify(noStatementLogging)],
        );
        // Commit locally, because the server's synchronous standbys may be gone.
        await client.query(["BEGIN", "SET LOCAL synchronous_commit = local", ...statements, "COMMIT"].join("; "));
      });
      return;
    } catch (error) {
      problems.push(describeError(error));
    }
  }
  throw new CliError(
    "no-role",
    `could not create role "${flags.replicationUser}": ${problems.join("; ")}`,
    "Make --advertise-dsn connect to this server as a superuser, or stop the server and try again.",
  );
}

function statementsFor(flags: NodeFlags): string[] {
  const { pgdata, replicationUser: name } = flags;
  if (name === undefined) return [];
  return replicationRoleSql({ name, password: passwordOf(flags, name), major: dataMajor(pgdata) ?? 0 });
}

/** Takes the password from the password file, because that is where the other nodes will look for it. */
function passwordOf(flags: NodeFlags, user: string): string | null {
  if (!needsPassword(flags.auth ?? "scram-sha-256")) return null;
  // WAL receivers look up the database "replication" in the password file; other connections use their real database.
  const found = ["replication", databaseOf(flags.advertiseDsn ?? "")].map((dbname) =>
    findPassword(withParameters(flags.advertiseDsn ?? "", { user, dbname })),
  );
  const [password] = found;
  if (typeof password === "string" && found.every((other) => other === password)) return password;
  throw new CliError(
    "no-password",
    `could not find a password for role "${user}"`,
    `Add the line *:*:*:${user}:PASSWORD to a file with mode 0600 on every node, and add passfile=FILE to --advertise-dsn.`,
  );
}
