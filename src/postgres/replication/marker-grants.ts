/** Privileges on functions belong to a database, so the replication role loses them when the marker's database is replaced. */
import { identifier } from "../access/identifier.js";
import type { Statements } from "../access/types.js";
import { rewindFunctions } from "../client/replication-role.js";

/** As granted by `replicationRoleSql`. The last exists only before PostgreSQL 15. */
const signatures = [...rewindFunctions, "pg_switch_wal()", "pg_start_backup(text, boolean, boolean)"];

const lackingSql = `
SELECT signature FROM unnest($2::text[]) signature, pg_roles r
WHERE r.rolname = $1::name AND NOT has_function_privilege(r.oid, to_regprocedure(signature), 'EXECUTE')`;

/** Does nothing if the role does not exist. */
export async function grantRewindFunctions(statements: Statements, role: string): Promise<void> {
  const lacking = await statements.query<{ signature: string }>(lackingSql, [role, signatures]);
  if (lacking.length === 0) return;
  const functions = lacking.map(({ signature }) => `pg_catalog.${signature}`).join(", ");
  await statements.query(`GRANT EXECUTE ON FUNCTION ${functions} TO ${identifier(role)}`);
}
