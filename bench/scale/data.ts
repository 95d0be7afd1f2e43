/** Fills a server quickly, by building one database and copying its files for the others. */
import { execFileSync } from "node:child_process";
import pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { oneRow } from "../../src/postgres/client/connection.js";
import { major } from "../../test/harness/installation.js";
import { fill } from "../clone/copies.js";
import { round } from "../lib/statistics.js";
import type { Size } from "./result.js";

/** Each table takes a lock until its transaction ends. */
const tablesPerTransaction = 500;

/** Every second database is in a tablespace at `space`. Returns the size that has resulted. */
export function fillServer(server: pg.ClientConfig, size: Size, space: string): Promise<Size> {
  const config = { ...server, query_timeout: 600_000 };
  return withClient(config, async (client) => {
    const configure = async (change: string) => {
      await client.query(`ALTER SYSTEM ${change}`);
      await client.query("SELECT pg_reload_conf()");
    };
    await configure("SET fsync = off");
    await client.query(`CREATE TABLESPACE space LOCATION ${pg.escapeLiteral(space)}`);
    await client.query("CREATE DATABASE d1");
    const before = await measure(client);
    const missing = { gigabytes: size.gigabytes - before.gigabytes, files: size.files - before.files };
    const empty = await measure(client, "d1");
    // The first database exists already, and each of the others brings its own catalogs.
    const share = (key: keyof typeof missing) => (missing[key] - (size.databases - 1) * empty[key]) / size.databases;
    await withClient({ ...config, database: "d1" }, async (first) => {
      await createTables(first, Math.round(share("files")));
      const grown = (await measure(client, "d1")).gigabytes - empty.gigabytes;
      await fill((sql) => first.query(sql), Math.max(0, share("gigabytes") - grown));
    });
    const strategy = major >= 15 ? "STRATEGY file_copy" : "";
    for (let number = 2; number <= size.databases; number++) {
      await client.query(`CREATE DATABASE d${number} TEMPLATE d1 ${strategy} ${number % 2 ? "" : "TABLESPACE space"}`);
    }
    await configure("RESET fsync");
    await client.query("CHECKPOINT");
    execFileSync("sync");
    const { gigabytes, files } = await measure(client);
    return { gigabytes: round(gigabytes), files, databases: size.databases };
  });
}

async function createTables(client: pg.Client, count: number): Promise<void> {
  for (let from = 1; from <= count; from += tablesPerTransaction) {
    const to = Math.min(count, from + tablesPerTransaction - 1);
    const create = "EXECUTE format('CREATE TABLE t%s AS SELECT 1 AS n', n)";
    await client.query(`DO $$ BEGIN FOR n IN ${from}..${to} LOOP ${create}; END LOOP; END $$`);
  }
}

/** Of one database, or of all. */
function measure(client: pg.Client, name: string | null = null): Promise<Omit<Size, "databases">> {
  const sql = `
    SELECT sum(pg_database_size(oid))::float8 / 2 ^ 30 AS gigabytes, sum((SELECT count(*) FROM pg_ls_dir(path)))::int AS files
      FROM pg_database, concat(CASE dattablespace WHEN 1663 THEN 'base' ELSE
             format('pg_tblspc/%s/%s', dattablespace, (SELECT * FROM pg_ls_dir('pg_tblspc/' || dattablespace))) END, '/', oid) AS path
     WHERE datname = coalesce($1, datname)`;
  return oneRow(client, sql, [name]);
}
