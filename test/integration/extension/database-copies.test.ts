// PostgreSQL replays the copy of a database from whatever files the source has by then.
// @postgres 14 installed 19
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { major } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";

let primary: Server;
let standby: Server;

const copy = (name: string) => `CREATE DATABASE ${name} TEMPLATE original${major >= 15 ? " STRATEGY file_copy" : ""}`;
const change = "UPDATE items SET value = value + 1";
const total = "SELECT sum(value) AS total FROM items";

async function inDatabase(server: Server, database: string, sql: string): Promise<unknown[]> {
  const client = await server.connect({ database });
  return (await client.query(sql).finally(() => client.end())).rows;
}

/** A move ends with a record that is not flushed, and whose replay ends the sessions in that database. */
async function position(): Promise<string> {
  await primary.query("SELECT pg_logical_emit_message(true, 'test', 'flushed by its commit')");
  return String(await primary.value("SELECT pg_current_wal_flush_lsn()"));
}

const catchUp = async (server: Server) => server.waitForTrue(`pg_last_wal_replay_lsn() >= '${await position()}'`);

async function crashStandby(): Promise<void> {
  await catchUp(standby);
  await standby.stop("immediate");
  await standby.start();
  await catchUp(standby);
}

before(async () => {
  const settings = { autovacuum: "off", wal_keep_size: "256MB", wal_log_hints: "on", allow_in_place_tablespaces: "on" };
  primary = await new Server(await findPlace()).init(settings);
  await primary.start();
  await primary.query("CREATE TABLESPACE space LOCATION ''");
  await primary.query("CREATE DATABASE original");
  await inDatabase(primary, "original", "CREATE TABLE items AS SELECT 0 AS value FROM generate_series(1, 1000)");
  standby = await new Server(await findPlace({ name: "standby" })).initFromBackup(primary, ["-R"], {
    shared_preload_libraries: "pg_replica",
    "pg_replica.enabled": "off",
  });
  await standby.start();
});

after(async () => {
  await standby.destroy();
  await primary.destroy();
});

test("after a standby's crash, a copy does not have the later changes of its template", async () => {
  await primary.query(copy("first"));
  await inDatabase(primary, "original", change);
  // Replaying another copy writes the template's pages to disk.
  await primary.query(copy("second"));
  await crashStandby();
  assert.deepEqual(await inDatabase(standby, "first", total), [{ total: "0" }]);
});

test("after a standby's crash, a moved database has its files", async () => {
  // Otherwise replay would begin before the database was created.
  await standby.query("CHECKPOINT");
  await primary.query("ALTER DATABASE second SET TABLESPACE space");
  await crashStandby();
  assert.deepEqual(await inDatabase(standby, "second", total), [{ total: "1000" }]);
});
