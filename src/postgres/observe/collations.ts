/** Finds the collation libraries on which a server's data depends. */

import type { Row, ServerAccess } from "../access/types.js";

interface LibraryRow extends Row {
  library: string;
}

/** As in pg_collation.collprovider. The C locales and the built-in provider need no library. */
const libraryOf = (provider: string, locale: string) =>
  `CASE WHEN ${provider} = 'i' THEN 'icu' WHEN ${provider} = 'c' AND ${locale} !~* '^(C|POSIX)([.]|$)' THEN 'libc' ELSE '' END`;

/** Reading the row as JSON gives null for the provider before PostgreSQL 15. A limit of -2 marks an interrupted DROP. */
const databasesSql = `
SELECT datname AS name, ${libraryOf("coalesce(to_jsonb(d)->>'datlocprovider', 'c')", "datcollate")} AS library
FROM pg_database d WHERE datname <> 'template0' AND datconnlimit <> -2`;

/** An index can also sort by the collation of a range or of a composite type's field. Partition bounds depend on one too. */
const librariesSql = `
SELECT DISTINCT ${libraryOf("collprovider", "collcollate")} AS library FROM pg_collation WHERE oid IN (
  SELECT unnest(indcollation::oid[]) FROM pg_index
  UNION SELECT id[1]::oid FROM pg_index, regexp_matches(concat(indexprs, indpred), 'collid ([0-9]+)', 'g') id
  UNION SELECT unnest(partcollation::oid[]) FROM pg_partitioned_table
  UNION SELECT id[1]::oid FROM pg_partitioned_table, regexp_matches(concat(partexprs), 'collid ([0-9]+)', 'g') id
  UNION SELECT rngcollation FROM pg_range
  UNION SELECT attcollation FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relkind = 'c')`;

/**
 * Returns those of `libraries` that neither a database's default collation nor an index uses. The SQL worker visits the
 * databases one by one, and serves other callers in between.
 */
export async function findUnusedLibraries(
  { sql, queryIn }: Pick<ServerAccess, "sql" | "queryIn">,
  libraries: readonly string[],
): Promise<string[]> {
  const unused = new Set(libraries);
  const databases = await sql.query<LibraryRow & { name: string }>(databasesSql);
  for (const { library } of databases) unused.delete(library);
  for (const { name } of databases) {
    if (unused.size === 0) break;
    for (const { library } of await queryIn<LibraryRow>(name, librariesSql, [])) unused.delete(library);
  }
  return [...unused];
}
