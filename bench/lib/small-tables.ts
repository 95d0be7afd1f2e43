/** The data of a cluster with a schema or a database for each tenant. */

export interface Shape {
  readonly databases: number;
  /** In all databases together. */
  readonly tables: number;
  /** Gives each table a primary key. */
  readonly hasIndexes?: boolean;
}

/** Each new table holds locks until its commit. */
const tablesPerCommit = 250;

/** Creates tables of one row each, and returns the names of their databases. */
export async function createSmallTables(
  run: (database: string, sql: string) => Promise<unknown>,
  { databases, tables, hasIndexes }: Shape,
): Promise<string[]> {
  const names = Array.from({ length: databases }, (_, index) => `tenant${index}`);
  const [first] = names;
  if (first === undefined) return names;
  await run("postgres", `CREATE DATABASE ${first}`);
  await run(
    first,
    `DO $$ BEGIN FOR i IN 1..${Math.ceil(tables / databases)} LOOP
       EXECUTE format('CREATE TABLE t%s AS SELECT 1 AS id', i);
       ${hasIndexes ? "EXECUTE format('ALTER TABLE t%s ADD PRIMARY KEY (id)', i);" : ""}
       IF i % ${tablesPerCommit} = 0 THEN COMMIT; END IF;
     END LOOP; END $$`,
  );
  for (const name of names.slice(1)) await run("postgres", `CREATE DATABASE ${name} TEMPLATE ${first}`);
  return names;
}
