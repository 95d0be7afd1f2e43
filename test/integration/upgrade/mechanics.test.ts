// @postgres 17
// The work of a major upgrade on plain servers: the checks, the undoing, logical slots, and the proof that a standby is identical.
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { checkUpgrade } from "../../../src/features/upgrade/tasks/check.js";
import { updateExtensions } from "../../../src/features/upgrade/tasks/chores.js";
import { convertPrimary } from "../../../src/features/upgrade/tasks/convert.js";
import { findStaleIndexes } from "../../../src/features/upgrade/tasks/indexes.js";
import { undoUpgrade } from "../../../src/features/upgrade/tasks/journal.js";
import { requireFitForNew } from "../../../src/features/upgrade/tasks/linked-files.js";
import { LiveServer } from "../../../src/features/upgrade/tasks/live-server.js";
import { keepOriginLimit } from "../../../src/features/upgrade/tasks/origins.js";
import { prepareUpgrade } from "../../../src/features/upgrade/tasks/preparation.js";
import { stageStandby } from "../../../src/features/upgrade/tasks/standby.js";
import { Workspace } from "../../../src/features/upgrade/tasks/workspace.js";
import { checkStaleIndexes } from "../../../src/postgres/checks/stale-indexes.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { launcherVariable } from "../../../src/postgres/generation/binaries.js";
import { account, bindir, runTool } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";
import { bindirOf } from "../../support/major-upgrade.js";

const target = { major: 18, bindir: bindirOf(18) };
const release = JSON.parse(readFileSync("package.json", "utf8")).version;
let [primary, standby, early] = [] as unknown as [Server, Server, Server];

const nodeOf = ({ pgdata, directory, port, dsn }: Server) => ({
  pgdata,
  bindir,
  configFile: join(pgdata, "postgresql.conf"),
  socketDirectory: directory,
  port,
  dsn,
});
const stagingOf = ({ pgdata }: Server) => join(pgdata, "pg_replica", "staged");
const check = (rehearses: boolean) =>
  checkUpgrade({ node: nodeOf(primary), target, isPrimary: true, rehearses, release });
const prepare = (server: Server) => prepareUpgrade({ node: nodeOf(server), target, isPrimary: server === primary });
const convert = (droppedSlots: string[]) =>
  convertPrimary({ pgdata: primary.pgdata, staging: stagingOf(primary), timeline: 5, droppedSlots });
const changesOf = async (slot: string) =>
  (await primary.query<{ data: string }>(`SELECT data FROM pg_logical_slot_get_changes('${slot}', NULL, NULL)`))
    .map(({ data }) => data)
    .filter((data) => data.startsWith("table"));

before(async () => {
  // The code under test runs as the servers' user.
  if (account !== null) {
    process.setgid?.(account.gid);
    process.setuid?.(account.uid);
  }
  primary = new Server(await findPlace({ name: "primary" }));
  const { directory } = primary;
  standby = new Server(await findPlace({ name: "standby", directory }));
  early = new Server(await findPlace({ name: "early", directory }));
  await (
    await primary.initdb(["--data-checksums"], {
      wal_level: "logical",
      wal_keep_size: "1GB",
      max_replication_slots: "12",
    })
  ).start();
  await primary.query(`CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 1000);
    CREATE UNLOGGED TABLE u AS SELECT 1 AS id; CREATE EXTENSION amcheck`);
});

after(async () => {
  for (const server of [early, standby, primary]) await server.destroy();
});

test("the check names an unsuitable service, a closed database and the slots that would be lost", async () => {
  await primary.query("SELECT pg_create_logical_replication_slot('idle', 'test_decoding')");
  await primary.query("CREATE DATABASE closed ALLOW_CONNECTIONS false");
  const { problems, lostSlots } = await check(true);
  assert.deepEqual(
    problems.map(({ problem }) => problem),
    [
      "the service that started this server would start the old version again",
      'database "closed" does not accept connections, which pg_upgrade needs',
    ],
  );
  assert.deepEqual(lostSlots, [{ name: "idle", reason: "its consumer is not connected, and would miss changes" }]);
  await primary.query("DROP DATABASE closed");
  process.env[launcherVariable] = "1";
});

test("an ordinary role's extension is updated as a superuser only if it is trusted", async () => {
  await primary.query("CREATE ROLE tenant");
  await primary.query("CREATE DATABASE extended OWNER tenant");
  const client = await primary.connect({ database: "extended" });
  // No extension of PostgreSQL's own has "superuser = false", so one that is not trusted changes its owner instead.
  await client.query(`CREATE EXTENSION pg_buffercache VERSION '1.2'; CREATE EXTENSION pg_freespacemap VERSION '1.1';
    UPDATE pg_extension SET extowner = 'tenant'::regrole WHERE extname = 'pg_buffercache';
    SET ROLE tenant; CREATE EXTENSION citext VERSION '1.4'`);
  const { warnings } = await updateExtensions(nodeOf(primary));
  const { rows } = await client.query(
    "SELECT name FROM pg_available_extensions WHERE installed_version <> default_version",
  );
  await client.end();
  await primary.query("DROP DATABASE extended");
  await primary.query("DROP ROLE tenant");
  assert.deepEqual(rows, [{ name: "pg_buffercache" }]);
  assert.deepEqual(warnings, [
    `log in to database "extended" as the extension's owner "tenant", and run "ALTER EXTENSION pg_buffercache UPDATE"`,
  ]);
});

test("the check names a subscribed table whose initial copy has not finished", async () => {
  await primary.query("CREATE DATABASE subscriber");
  const client = await primary.connect({ database: "subscriber" });
  await client.query("CREATE TABLE copied (id int)");
  await client.query("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)");
  await client.query("INSERT INTO pg_subscription_rel SELECT oid, 'copied'::regclass, 'd' FROM pg_subscription");
  const { problems } = await check(false);
  await client.query("DROP SUBSCRIPTION s");
  await client.end();
  await primary.query("DROP DATABASE subscriber");
  assert.deepEqual(
    problems.map(({ problem }) => problem),
    ['table public.copied of subscription "s" is being synchronized, which pg_upgrade refuses'],
  );
});

test("the check names an invalid index and a function in a system schema, which pg_upgrade would drop", async () => {
  await assert.rejects(
    primary.query("CREATE UNIQUE INDEX CONCURRENTLY broken ON t ((id % 2))"),
    /could not create unique index/,
  );
  await primary.query("CREATE FUNCTION pg_catalog.mine() RETURNS int RETURN 1");
  const { problems } = await check(false);
  await primary.query("DROP INDEX broken; DROP FUNCTION mine");
  assert.deepEqual(
    problems.map(({ problem }) => problem),
    [
      'index public.broken in database "postgres" is invalid, and pg_upgrade would drop it',
      'function mine() in database "postgres" is in a system schema, and pg_upgrade would drop it',
    ],
  );
});

test("the search for indexes to rebuild reads text that cannot be converted to UTF-8", async () => {
  for (const encoding of ["SQL_ASCII", "WIN1252"]) {
    await primary.query(`CREATE DATABASE legacy ENCODING '${encoding}' LOCALE 'C' TEMPLATE template0`);
    const client = await primary.connect({ database: "legacy" });
    await client.query(String.raw`DO $$ BEGIN EXECUTE E'CREATE TABLE words (word text PRIMARY KEY);
      CREATE FUNCTION "\xc4ste"(text) RETURNS tsvector IMMUTABLE RETURN to_tsvector(''german'', $1 || ''\x81'');
      CREATE INDEX stemmed ON words USING gin ("\xc4ste"(word))'; END $$`);
    await client.end();
    const change = { from: 17, to: 18, providers: [], changedFiles: [] };
    const stale = await findStaleIndexes(await LiveServer.open(nodeOf(primary)), primary.pgdata, change);
    await primary.query("DROP DATABASE legacy WITH (FORCE)");
    assert.deepEqual(
      stale.map(({ name }) => name),
      ["public.stemmed"],
    );
  }
});

test("the check names settings that prevent a start, a missing extension and a lack of space", async () => {
  const firstProblem = async () => (await check(false)).problems[0]?.problem;
  await primary.query("ALTER SYSTEM SET superuser_reserved_connections = 5000");
  assert.match(
    (await firstProblem()) ?? "",
    /PostgreSQL 18 does not start on this node: .*superuser_reserved_connections/,
  );
  await primary.query("ALTER SYSTEM RESET superuser_reserved_connections");
  await primary.query("UPDATE pg_extension SET extname = 'gone' WHERE extname = 'amcheck'");
  assert.equal(await firstProblem(), 'extension "gone" is not available for PostgreSQL 18');
  await primary.query("UPDATE pg_extension SET extname = 'amcheck' WHERE extname = 'gone'");
  const sparse = join(primary.pgdata, "pg_xact", "0FFF");
  writeFileSync(sparse, "");
  truncateSync(sparse, 2 ** 42);
  assert.match((await firstProblem()) ?? "", /has \d+ MB free, and the upgrade needs \d+ MB/);
  rmSync(sparse);
});

test("the rehearsal finds what fails only when the schema is restored, and leaves nothing behind", async () => {
  // Standbys would share this directory, so they are created later.
  const location = join(primary.directory, "space");
  mkdirSync(location);
  await primary.query(`CREATE TABLESPACE space LOCATION '${location}'`);
  await primary.query("CREATE DATABASE elsewhere TABLESPACE space");
  await primary.query("CREATE VIEW v AS SELECT wal_write_time FROM pg_stat_wal");
  const { problems, rehearsalMs } = await check(true);
  assert.match(problems[0]?.problem ?? "", /pg_upgrade failed: .*column "wal_write_time" does not exist/);
  assert.equal(rehearsalMs, null);
  assert.equal(existsSync(new Workspace(primary.pgdata, "upgrade.check").root), false);
  for (const object of ["VIEW v", "DATABASE elsewhere", "TABLESPACE space"]) await primary.query(`DROP ${object}`);
});

/** Keeps the slot "idle" active until the primary stops. */
async function startConsumer(): Promise<{ ended: Promise<unknown> }> {
  const receive = ["-d", primary.dsn, "-S", "idle", "--start", "--no-loop", "-f", "/dev/null"];
  const ended = runTool("pg_recvlogical", receive).catch(() => undefined);
  await primary.waitForTrue("active FROM pg_replication_slots");
  return { ended };
}

test("the rehearsal logs in through PGPASSFILE and carries a slot, and the check names the indexes to rebuild", async () => {
  await primary.query(`CREATE TABLE words (word text PRIMARY KEY);
    CREATE FUNCTION stems(text) RETURNS tsvector IMMUTABLE RETURN to_tsvector('german', $1);
    CREATE FUNCTION terms(text) RETURNS text[] IMMUTABLE LANGUAGE sql AS 'SELECT ARRAY[public.stems($1)::text]';
    CREATE INDEX stemmed ON words USING gin (terms(word)); ALTER ROLE CURRENT_USER PASSWORD 'secret'`);
  await primary.query("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)");
  const { ended } = await startConsumer();
  const session = await primary.connect();
  const rules = readFileSync(join(primary.pgdata, "pg_hba.conf"), "utf8");
  primary.write("pg_hba.conf", `local template1 all scram-sha-256\n${rules}`);
  await session.query("SELECT pg_reload_conf()");
  process.env.PGPASSFILE = join(primary.directory, "passwords");
  writeFileSync(process.env.PGPASSFILE, "*:*:*:*:secret\n", { mode: 0o600 });
  const { problems, warnings, lostSlots, staleIndexes, rehearsalMs } = await check(true);
  primary.write("pg_hba.conf", rules);
  await session.query("SELECT pg_reload_conf(), pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots");
  await session.query("DROP SUBSCRIPTION s");
  await Promise.all([session.end(), ended]);
  assert.deepEqual({ problems, lostSlots, staleIndexes }, { problems: [], lostSlots: [], staleIndexes: 1 });
  assert.notEqual(rehearsalMs, null);
  assert.match(
    warnings.map(({ problem }) => problem).join("\n"),
    /^indexes in database "postgres" .* differently: public.stemmed$/,
  );
});

test("neither version may use a file that was written after pg_upgrade had linked it", async () => {
  const path = String(await primary.value("SELECT pg_relation_filepath('t')"));
  await prepare(primary);
  await primary.stop();
  await convert(["idle"]);
  const linked = join(stagingOf(primary), path);
  writeFileSync(linked, readFileSync(linked), { flag: "r+" });
  const space = new Workspace(primary.pgdata);
  await assert.rejects(requireFitForNew(primary.pgdata, space, new Map([[path, path]])), /the standbys would differ/);
  await assert.rejects(undoUpgrade(primary.pgdata), /the old version cannot safely use this node's data/);
  assert(!primary.has("global/pg_control"));
  rmSync(join(space.root, "stamps.json"));
  await undoUpgrade(primary.pgdata);
  await runTool("/bin/rm", ["-r", join(primary.pgdata, "standby.signal"), stagingOf(primary)]);
  await primary.start();
});

test("an undone upgrade keeps unlogged rows, and the pending changes of a slot that it would have dropped", async () => {
  for (const server of [standby, early]) await (await server.initFromBackup(primary, ["-R"])).start();
  await primary.query("INSERT INTO t VALUES (1001)");
  await prepare(primary);
  await primary.stop();
  await assert.rejects(convert([]), /replication slot "idle" would be lost/);
  assert.deepEqual((await convert(["idle"])).carriedSlots, []);
  await undoUpgrade(primary.pgdata);
  await undoUpgrade(primary.pgdata);
  assert(primary.has("standby.signal"));
  await runTool("/bin/rm", ["-r", join(primary.pgdata, "standby.signal"), stagingOf(primary)]);
  await primary.start();
  assert.equal(await primary.value("SELECT id FROM u"), 1);
  assert.deepEqual(await changesOf("idle"), ["table public.t: INSERT: id[integer]:1001"]);
});

test("a connected slot and 11 subscriptions are carried over, and only the standby with the last checkpoint is upgraded", async () => {
  for (let at = 0; at < 11; at++)
    await primary.query(`CREATE SUBSCRIPTION s${at} CONNECTION '' PUBLICATION p WITH (connect = false)`);
  await primary.query("SELECT pg_replication_origin_create('another tool''s')");
  await primary.query("SELECT pg_replication_origin_advance(roname, '1/1') FROM pg_replication_origin");
  // Only the servers of an upgrade run without background workers.
  await primary.query(`CREATE TABLE logins (at timestamptz); ALTER ROLE CURRENT_USER SET event_triggers = on;
    CREATE FUNCTION note_login() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
      IF current_setting('max_worker_processes') = '0' THEN INSERT INTO public.logins VALUES (now()); END IF; END $$;
    CREATE EVENT TRIGGER note_login ON login EXECUTE FUNCTION note_login()`);
  const { ended: consumer } = await startConsumer();
  for (const server of [primary, standby, early]) await prepare(server);
  await early.stop();
  await primary.query("UPDATE t SET id = -id WHERE id <= 10");
  await standby.waitForStreaming();
  await primary.stop();
  await consumer;
  await standby.waitForTrue(`pg_last_wal_replay_lsn() > '${readControlFile(primary.pgdata).checkpointLsn}'`);
  await standby.stop();

  const { systemIdentifier, timeline, carriedSlots } = await convert([]);
  assert.deepEqual({ timeline, carriedSlots }, { timeline: 5, carriedSlots: ["idle"] });
  const part = (number: number) => readFileSync(join(new Workspace(primary.pgdata).parcel, String(number)));
  const stage = (server: Server, fetch = async (number: number) => part(number)) =>
    stageStandby({ pgdata: server.pgdata, staging: stagingOf(server), systemIdentifier, fetch, knownSlots: [] });
  await assert.rejects(stage(early), /cannot be proven identical to the primary: its last checkpoint is at/);
  const controlFile = join(standby.pgdata, "global", "pg_control");
  const control = readFileSync(controlFile);
  await runTool("pg_checksums", ["--disable", "--no-sync", "-D", standby.pgdata]);
  await assert.rejects(stage(standby), /it lacks the primary's data checksums/);
  writeFileSync(controlFile, control);
  const damaging = async (number: number) => (number === 3 ? part(number).subarray(1) : part(number));
  await assert.rejects(stage(standby, damaging), /damaged in transit/);
  await stage(standby);

  for (const server of [primary, standby]) {
    const old = `${server.pgdata}.old`;
    renameSync(server.pgdata, old);
    renameSync(join(old, "pg_replica", "staged"), server.pgdata);
    for (const name of ["postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf"])
      renameSync(join(old, name), join(server.pgdata, name));
    if (server === standby) server.write("standby.signal", "");
    assert.deepEqual(await keepOriginLimit(nodeOf(server)), ["max_active_replication_origins = 12"]);
    server.program = join(target.bindir, "postgres");
    await server.start();
  }
  assert.equal(await primary.value("SELECT id FROM u"), 1);
  await primary.query("INSERT INTO t VALUES (1002)");
  assert.deepEqual(await changesOf("idle"), ["table public.t: INSERT: id[integer]:1002"]);
  await standby.waitForTrue("count(*) = 1002 AND min(id) = -10 FROM t");
  await standby.query("SELECT pg_promote()");
  await standby.query("SELECT bt_index_parent_check('t_pkey', true); INSERT INTO u VALUES (2)");
  assert.equal(await standby.value("SELECT count(*)::int FROM u"), 1);
});

test("an upgrade fires no login trigger, and carries an origin that belongs to no subscription", async () => {
  assert.equal(await primary.value("SELECT count(*)::int FROM logins"), 0);
  assert.equal(await primary.value("SELECT pg_replication_origin_progress('another tool''s', false)"), "1/1");
});

test("an index that an upgrade has made stale is reported until it is rebuilt, also on a promoted standby", async () => {
  for (const [server, option] of [
    [primary, ""],
    [standby, "CONCURRENTLY"],
  ] as const) {
    assert.match(
      (await checkStaleIndexes(server.pgdata))[0]?.problem ?? "",
      /: public.stemmed in database "postgres"$/,
    );
    await server.query(`REINDEX INDEX ${option} stemmed`);
    assert.deepEqual(await checkStaleIndexes(server.pgdata), []);
  }
});
