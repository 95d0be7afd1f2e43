// A crashed primary has files whose WAL never reached the disk. Its successor, a plain server, uses their numbers again.
// @postgres 13 14 installed 16 17 18 19
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { detachDatabase } from "../../../src/cli/setup/detach-copy.js";
import { account, bindir, own, runTool } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";
import { FakeAgentServer } from "./server.js";

/** In the order in which the successor gives them new files. Each is named after the leftover that it meets. */
const tables = ["over_init_fork", "unlogged_over_index", "over_index", "over_heap"];
const logged = tables.filter((table) => !table.startsWith("unlogged"));
const migration = "TRUNCATE unlogged_over_index; REINDEX TABLE source; CLUSTER source USING source_pkey";
const withoutLibrary = ["-c shared_preload_libraries="];

let former: FakeAgentServer;
let successor: Server;
/** A snapshot of the former primary as a standby, which has the successor's WAL and has not replayed it. */
let copy: Server;

async function createTablespace(server: Server): Promise<void> {
  const location = join(former.directory, "space");
  rmSync(location, { recursive: true, force: true });
  mkdirSync(location);
  own(location);
  await server.query(`CREATE TABLESPACE space LOCATION '${location}'`);
}

async function startAndFollow(): Promise<void> {
  await former.start();
  await former.query(`ALTER SYSTEM SET primary_conninfo = '${successor.dsn}'`);
  await former.query("SELECT pg_reload_conf()");
  await former.waitForTrue(`pg_last_wal_replay_lsn() >= '${await successor.value("SELECT pg_current_wal_lsn()")}'`);
}

async function expectThreeRowsEach(server: Server = former): Promise<void> {
  for (const table of logged.toReversed())
    assert.equal(await server.value(`SELECT count(*) FROM ${table}`), "3", table);
}

before(async () => {
  former = await FakeAgentServer.create({ autovacuum: "off", bgwriter_lru_maxpages: "0", wal_keep_size: "64MB" });
  successor = new Server(await findPlace({ name: "successor" }));
  copy = new Server(await findPlace({ name: "copy" }));
  await former.start(withoutLibrary);
  await former.query(`
    CREATE TABLE source (i int PRIMARY KEY, j int UNIQUE);
    INSERT INTO source SELECT i, i FROM generate_series(1, 2000) i;
    ${tables.map((table) => `CREATE ${logged.includes(table) ? "" : "UNLOGGED"} TABLE ${table} (i int)`).join(";")}`);
  await former.stop();
  await runTool("/bin/cp", ["-a", former.pgdata, successor.pgdata]);

  await former.start(withoutLibrary);
  await createTablespace(former);
  await (await former.connect()).query(`BEGIN; ${migration}`);
  await former.terminate();
  // No shared buffer has been written, so this is the state after a crash with all the new WAL still in memory.
  await runTool("/bin/cp", ["-a", join(successor.pgdata, "pg_wal"), former.pgdata]);

  successor.configure({ port: String(successor.port), unix_socket_directories: successor.directory });
  successor.write("standby.signal", "");
  await successor.start(withoutLibrary);
  await successor.query("SELECT pg_promote()");
  await successor.query("CREATE ROLE takes_the_oid_of_the_tablespace");
  for (const table of tables) {
    await successor.query(`TRUNCATE ${table}; INSERT INTO ${table} VALUES (1), (2), (3)`);
    const path = String(await successor.value(`SELECT pg_relation_filepath('${table}')`));
    assert(former.has(path), `the crash left no file with the number of ${table}`);
  }
  await runTool("/bin/cp", ["-a", former.pgdata, copy.pgdata]);
  copy.configure({ port: String(copy.port), unix_socket_directories: copy.directory });
  copy.write("standby.signal", "");
  await copy.start(withoutLibrary);
  await copy.stop();
  await runTool("/bin/cp", ["-a", join(successor.pgdata, "pg_wal"), copy.pgdata]);
  await createTablespace(successor);
  await startAndFollow();
});

after(async () => {
  await copy.destroy();
  await successor.destroy();
  await former.destroy();
});

test("a new table does not inherit the pages of a leftover file", () => expectThreeRowsEach());

test("a repeated CREATE TABLESPACE replaces the link of the interrupted one", () => {
  const links = ({ pgdata }: Server) => readdirSync(join(pgdata, "pg_tblspc"));
  assert.deepEqual(links(former), links(successor));
});

test("a standby that replays the creation of a table a second time keeps its rows", async () => {
  await former.stop();
  await startAndFollow();
  await expectThreeRowsEach();
});

test("leftover forks neither prevent a promotion nor make it empty a logged table", async () => {
  await former.promote();
  await expectThreeRowsEach();
  assert.equal(await former.value("SELECT count(*) FROM unlogged_over_index"), "0");
});

test("crash recovery resets an unlogged table whose new init fork a power failure has lost", async () => {
  // The library corrects replay even while it is disabled.
  const disabled = ["-c pg_replica.enabled=off"];
  await successor.query("CHECKPOINT");
  await successor.query("CREATE UNLOGGED TABLE scratch AS SELECT 1 AS i");
  const path = String(await successor.value("SELECT pg_relation_filepath('scratch')"));
  await successor.stop("immediate");
  rmSync(join(successor.pgdata, `${path}_init`));
  await successor.start(disabled);
  assert.equal(await successor.value("SELECT count(*) FROM scratch"), "0");
});

// This comes last, because it gives up root's privileges, as the command does.
test("confirm-copy removes leftover files too", async () => {
  if (account !== null) {
    process.setgid?.(account.gid);
    process.setuid?.(account.uid);
  }
  const { pgdata, dsn } = copy;
  const configFile = join(pgdata, "postgresql.conf");
  await detachDatabase({ pgdata, configFile, settings: new Map(), advertiseDsn: dsn }, bindir);
  await copy.start(withoutLibrary);
  await expectThreeRowsEach(copy);
  await copy.stop();
});
