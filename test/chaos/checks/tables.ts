// Compares the contents of tables between servers. Equal WAL positions do not prove that they are equal.
import type { Ask } from "../streams/tables.js";

export const userTables = "^(?!pg_|information_schema)";

/** The row count and a checksum of each logged table whose name matches the regular expression. */
export async function checksumsOf(server: Ask, pattern: string): Promise<Map<string, string>> {
  const rows = await server<{ name: string; checksum: string }>(`
    SELECT oid::regclass::text AS name, query_to_xml(
             format('SELECT count(*), sum(hashtextextended(t::text, 0)) FROM %s t', oid::regclass), false, true, '') AS checksum
      FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p' AND oid::regclass::text ~ '${pattern}'`);
  return new Map(rows.map(({ name, checksum }) => [name, checksum]));
}

export function differingTables(a: ReadonlyMap<string, string>, b: ReadonlyMap<string, string>): string[] {
  return [...new Set([...a.keys(), ...b.keys()])].filter((name) => a.get(name) !== b.get(name));
}

/** The same for every database that accepts connections. The names begin with that of the database. */
export async function checksumsOfAll(server: (database: string) => Ask, pattern: string): Promise<Map<string, string>> {
  const databases = await server("postgres")<{ name: string }>(
    "SELECT datname AS name FROM pg_database WHERE datallowconn AND datconnlimit <> -2",
  );
  const all = new Map<string, string>();
  for (const { name } of databases) {
    all.set(name, "exists");
    for (const [table, checksum] of await checksumsOf(server(name), pattern)) all.set(`${name}.${table}`, checksum);
  }
  return all;
}

/** The databases of one node. */
export type Databases = (database: string) => Ask;

/** @returns one sentence for each table in which a standby differs from the primary */
export async function compareNodes(
  primary: readonly [name: string, databases: Databases],
  standbys: ReadonlyMap<string, Databases>,
  pattern: string,
): Promise<string[]> {
  // The primary is read last, because it logs the pages in which it sets hint bits, and those overwrite the standbys' pages.
  const found = await Promise.all(
    [...standbys].map(async ([name, databases]) => ({ name, checksums: await checksumsOfAll(databases, pattern) })),
  );
  const expected = await checksumsOfAll(primary[1], pattern);
  return found.flatMap(({ name, checksums }) =>
    differingTables(expected, checksums).map((table) => `${table} differs on ${primary[0]} and ${name}`),
  );
}
