// DDL that creates, rewrites and removes relation files. Much of it writes those files before their WAL is on disk.
import type pg from "pg";

/** A regular expression for the names of the tables. */
export const changedTables = "^ddl_";
/** The same for the statements that change them. */
export const schemaStatements = "ddl_";

const tableCount = 3;
const fill = (table: string, rows: number) =>
  `INSERT INTO ${table} SELECT i, random() FROM generate_series(1, ${rows}) i ON CONFLICT DO NOTHING`;
const columns = "(id int PRIMARY KEY, value float8)";

/** Small tables alternate with larger ones, whose leftover pages would show in them. */
const changes: ReadonlyArray<(table: string) => string> = [
  (table) => `${fill(table, 500)}; CLUSTER ${table} USING ${table}_pkey`,
  (table) => `DROP TABLE ${table}; CREATE TABLE ${table} ${columns}; ${fill(table, 3)}`,
  (table) => `REINDEX TABLE ${table}`,
  (table) => `ALTER TABLE ${table} SET UNLOGGED; ${fill(table, 300)}; ALTER TABLE ${table} SET LOGGED`,
  (table) => `TRUNCATE ${table}; ${fill(table, 3)}`,
  (table) => `ALTER TABLE ${table} ALTER value TYPE float8 USING value + 1`,
  (table) => `BEGIN; CREATE INDEX ON ${table} (value); ROLLBACK`,
];

/** Each change is a transaction that works whichever of the earlier ones were lost. */
export async function changeSchema(client: pg.Client, id: number): Promise<null> {
  const table = `ddl_${id % tableCount}`;
  const change = changes[id % changes.length]?.(table);
  // The timeout is below deadlock_timeout, so that this client is the one to fail when an accident locks a catalog.
  await client.query(`SET lock_timeout = 200; CREATE TABLE IF NOT EXISTS ${table} ${columns}; ${change}`);
  return null;
}
