/** Makes a restored database fit the cluster as it is now. Everything else in it goes back in time. */

import pg from "pg";
import { describeError } from "../../../control/errors.js";
import { roleOf } from "../../../postgres/access/session-settings.js";
import type { Statements } from "../../../postgres/access/types.js";
import { withConnection } from "../../../postgres/client/connection.js";
import { databaseOf, findPassword, withParameters } from "../../../postgres/client/conninfo.js";
import { replicationRoleSql } from "../../../postgres/client/replication-role.js";
import { scramVerifier } from "../../../postgres/client/scram.js";
import type { RestoredCopy } from "../../backups/tasks/recovery.js";
import { PoolerRoles } from "../../proxy/adapters/roles.js";
import type { OwnRole } from "./types.js";

export interface Fitting {
  /** How the other nodes connect to this one. */
  readonly dsn: string;
  readonly major: number;
  /** Null if no server could be asked. */
  readonly roles: readonly OwnRole[] | null;
  /** Without `roles`, these get the passwords in the password file, as the nodes' own role does. */
  readonly rotatedRoles: readonly string[];
}

/** The backup may be from a former cluster, whose tokens would keep this one's from being written. */
const unmarkSql = `DO $$ BEGIN
  IF to_regprocedure('pg_replica._mark(text)') IS NOT NULL THEN COMMENT ON FUNCTION pg_replica._mark(text) IS NULL; END IF;
  DELETE FROM pg_shdescription WHERE objoid = 0 AND classoid = 'pg_database'::regclass;
END $$`;

/** Call after the promotion. Returns warnings. */
export async function fitToCluster(copy: RestoredCopy, fitting: Fitting): Promise<string[]> {
  const { dsn, major } = fitting;
  const has = async (sql: string, name: string) => (await copy.query(sql, [name])).length > 0;
  const hasDatabase = await has("SELECT FROM pg_database WHERE datname = $1 AND datallowconn", databaseOf(dsn));
  const name = roleOf(dsn);
  const isSuperuser = await has("SELECT FROM pg_roles WHERE rolname = $1 AND rolsuper", name);
  const statements = [unmarkSql, ...(isSuperuser ? [] : replicationRoleSql({ name, password: null, major }))];
  await copy.query(statements.join(";\n"), [], hasDatabase ? databaseOf(dsn) : undefined);
  const warnings = hasDatabase
    ? []
    : [`the restored data lacks database "${databaseOf(dsn)}", which the nodes need: create it`];
  // Each key of a proxy has a role, and a login takes far longer than the statements for one.
  const failures = await withConnection(copy.dsn(), {}, (client) =>
    restoreRoles({ query: async (text, values = []) => (await client.query(text, [...values])).rows }, fitting),
  );
  return [...warnings, ...failures];
}

/** Returns warnings. */
export async function restoreRoles(sql: Statements, { dsn, roles, rotatedRoles }: Fitting): Promise<string[]> {
  const warnings: string[] = [];
  for (const role of roles ?? fromPasswordFile(dsn, rotatedRoles)) {
    await restoreRole(sql, role).catch((error: unknown) => {
      warnings.push(`could not give role "${role.name}" its present settings: ${describeError(error)}`);
    });
  }
  return warnings;
}

function fromPasswordFile(dsn: string, others: readonly string[]): OwnRole[] {
  return [...new Set([roleOf(dsn), ...others])].flatMap((name) => {
    const password = findPassword(withParameters(dsn, { user: name }));
    if (!password) return [];
    return [{ name, secret: scramVerifier(password), validUntil: "infinity", poolerRoles: null, clusterId: "" }];
  });
}

async function restoreRole(
  sql: Statements,
  { name, secret, validUntil, poolerRoles, clusterId }: OwnRole,
): Promise<void> {
  if (poolerRoles === null) {
    const password = `PASSWORD ${pg.escapeLiteral(secret)} VALID UNTIL ${pg.escapeLiteral(validUntil)}`;
    await sql.query(`ALTER ROLE ${pg.escapeIdentifier(name)} ${password}`);
    return;
  }
  const users = [...poolerRoles.matchAll(/"((?:[^"]|"")*)"/g)].map(([, user = ""]) => user.replaceAll('""', '"'));
  await new PoolerRoles(sql).admit({ name, clusterId, verifier: secret, users });
}
