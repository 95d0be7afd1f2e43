/** `init --replication-user`: the role of that name is made, or given what it lacks. */

import { describeError } from "../../control/errors.js";
import { replicationRoleSql } from "../../postgres/bootstrap/replication-role.js";
import { withConnection } from "../../postgres/client/connection.js";
import { databaseOf, findPassword, withParameters } from "../../postgres/client/conninfo.js";
import type { Configured } from "../../postgres/config/settings.js";
import { majorVersionOf } from "../../postgres/prepare/index.js";
import { runSingleUserSql } from "../../postgres/server/tools.js";
import { CliError } from "../errors.js";
import { needsPassword } from "./init.js";
import type { NodeFlags } from "./node-options.js";

/** What is to be said before it is done; null: there is no such role. */
export function describeReplicationRole({ replicationUser: role }: NodeFlags): string | null {
  return role === undefined
    ? null
    : `role ${role}: made if it is not there, with LOGIN, REPLICATION and what pg_rewind needs of its source`;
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
  const problems: string[] = [];
  for (const dsn of dsns) {
    try {
      await withConnection(dsn, { application_name: "pg_replica init" }, async (client) => {
        await client.query(["BEGIN", ...statements, "COMMIT"].join("; "));
      });
      return;
    } catch (error) {
      problems.push(describeError(error));
    }
  }
  throw new CliError(
    "no-role",
    `role ${flags.replicationUser} could not be made: ${problems.join("; ")}`,
    "Let --advertise-dsn lead to this server as a superuser, or stop the server and run this again.",
  );
}

function statementsFor(flags: NodeFlags): string[] {
  const { pgdata, replicationUser: name } = flags;
  if (name === undefined) return [];
  return replicationRoleSql({ name, password: passwordOf(flags, name), major: majorVersionOf(pgdata) ?? 0 });
}

/** The one by which the other nodes will log in: there is no other place that it could be in. */
function passwordOf(flags: NodeFlags, user: string): string | null {
  if (!needsPassword(flags.auth ?? "scram-sha-256")) return null;
  // Receivers look for a database of this name in the password file, the others for the one that they use.
  const found = ["replication", databaseOf(flags.advertiseDsn ?? "")].map((dbname) =>
    findPassword(withParameters(flags.advertiseDsn ?? "", { user, dbname })),
  );
  const [password] = found;
  if (typeof password === "string" && found.every((one) => one === password)) return password;
  throw new CliError(
    "no-password",
    `the password of role ${user} is not to be found: the other nodes could not log in`,
    `Put it as *:*:*:${user}:PASSWORD into a file of mode 600, the same on all nodes, and name it in --advertise-dsn: passfile=FILE.`,
  );
}
