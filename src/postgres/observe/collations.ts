/**
 * Reads the versions of this server's collation libraries. Indexes are copied in the order that the source's library
 * defined, so lookups can miss rows under another version (https://wiki.postgresql.org/wiki/Locale_data_changes).
 */
import type { CollationVersions } from "../../control/peers/gossip.js";
import type { Row, Statements } from "../access/types.js";

interface ProviderRow extends Row {
  /** As in pg_collation.collprovider. */
  provider: string;
  version: string;
}

const libraries: Readonly<Record<string, string>> = { c: "libc", i: "ICU" };

// Only the databases' default collations are checked. The C collation does not depend on a library.
const sql = `
SELECT DISTINCT d.datlocprovider AS provider, pg_database_collation_actual_version(d.oid) AS version
FROM pg_database d WHERE d.datallowconn AND pg_database_collation_actual_version(d.oid) IS NOT NULL`;

/** Before PostgreSQL 15, databases have no collation version, so use the version of any of the library's locales. */
const sqlBefore15 = `
SELECT DISTINCT c.collprovider AS provider, pg_collation_actual_version(c.oid) AS version
FROM pg_collation c
WHERE c.collprovider = 'c' AND c.collcollate !~* '^(C|POSIX)(\\.|$)' AND pg_collation_actual_version(c.oid) IS NOT NULL
  AND EXISTS (SELECT FROM pg_database d WHERE d.datallowconn AND d.datcollate !~* '^(C|POSIX)(\\.|$)')`;

export async function readCollationVersions(statements: Statements): Promise<CollationVersions> {
  const [server] = await statements.query<{ version: number }>(
    "SELECT current_setting('server_version_num')::int AS version",
  );
  const rows = await statements.query<ProviderRow>((server?.version ?? 0) >= 150_000 ? sql : sqlBefore15);
  const known = rows.flatMap(({ provider, version }) => {
    const library = libraries[provider];
    return library === undefined ? [] : [[library, version] as const];
  });
  return Object.fromEntries(known);
}
