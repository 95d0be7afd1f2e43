// @common
// @postgres 13 18 19
// Restores from a repository that plain PostgreSQL and pgBackRest have filled.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import {
  closeSync,
  cpSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import pg from "pg";
import { detachDatabase } from "../../../src/cli/setup/detach-copy.js";
import { renderConfig } from "../../../src/features/backups/adapters/config-file.js";
import { listContents } from "../../../src/features/backups/state/listing.js";
import { parseTarget } from "../../../src/features/backups/state/target.js";
import { writeArchived } from "../../../src/features/backups/tasks/archive-files.js";
import { archiveNow } from "../../../src/features/backups/tasks/archive-now.js";
import { catalogName, recordDamage } from "../../../src/features/backups/tasks/catalog.js";
import { readContents } from "../../../src/features/backups/tasks/contents.js";
import { workDirectory } from "../../../src/features/backups/tasks/fetch-script.js";
import { doubtAnnotation } from "../../../src/features/backups/tasks/info.js";
import type { BackupNode } from "../../../src/features/backups/tasks/node.js";
import { pgbackrest } from "../../../src/features/backups/tasks/pgbackrest.js";
import { planRestore } from "../../../src/features/backups/tasks/plan-restore.js";
import { type RestoredCopy, recoverCopy } from "../../../src/features/backups/tasks/recovery.js";
import { restoreFiles } from "../../../src/features/backups/tasks/restore.js";
import { verifyBackup } from "../../../src/features/backups/tasks/verify.js";
import { runRestoreInto } from "../../../src/features/restore/cli/into.js";
import { runPgUpgrade } from "../../../src/features/upgrade/tasks/pg-upgrade.js";
import { createCluster, tryStart } from "../../../src/features/upgrade/tasks/scratch-cluster.js";
import { runStatements } from "../../../src/features/upgrade/tasks/single-user.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { withParameters } from "../../../src/postgres/client/conninfo.js";
import { useLibpqOf } from "../../../src/postgres/client/libpq.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { descendantsOf, processTable } from "../../../src/postgres/os/process-activity.js";
import { signalUnlessGone } from "../../../src/postgres/os/processes.js";
import { runSingleUserRecovery } from "../../../src/postgres/server/tools.js";
import { account, bindir, major, runTool, temporaryDirectory } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";
import { cronSql } from "../../support/restores.js";
import { fakeTerminal } from "../../unit/cli/fake-agent.js";
import "../../support/pgbackrest.js";
import { ActiveServer } from "./active-server.js";

// The driver starts servers itself.
if (account !== null) {
  process.setgid?.(account.gid);
  process.setuid?.(account.uid);
}
useLibpqOf(bindir);

const root = temporaryDirectory();
const repository = { configFile: join(root, "pgbackrest.conf") };
const [directory, tablespaces] = [join(root, "copy"), join(root, "copy-spaces")];
const marks: Record<string, string> = {};
let server: Server;

async function insert(id: number): Promise<void> {
  await server.query(`INSERT INTO rows VALUES (${id})`);
  marks[`time ${id}`] = String(await server.value("SELECT clock_timestamp()::text"));
  marks[`lsn ${id}`] = String(await server.value("SELECT pg_current_wal_insert_lsn()"));
}

async function createTablespace(name: string): Promise<void> {
  mkdirSync(join(root, name));
  await server.query(`CREATE TABLESPACE ${name} LOCATION '${join(root, name)}'`);
  await server.query(`CREATE TABLE ${name} TABLESPACE ${name} AS SELECT 1 AS id`);
}

function damage(path: string, offset: number): void {
  const file = openSync(join(server.pgdata, path), "r+");
  writeSync(file, "damaged", offset);
  closeSync(file);
}

const warningsOf = async (copy: RestoredCopy) => copy.reached.warnings.join("\n");

const plan = (target = "", timeline?: number, backup?: string) =>
  planRestore(repository, parseTarget(target), { timeline, backup, bindir, pgdata: server.pgdata });

async function restore<T>(
  target = "",
  use: (copy: RestoredCopy) => Promise<T>,
  timeline?: number,
  backup?: string,
  aboveTimeline = 0,
): Promise<T> {
  const planned = await plan(target, timeline, backup);
  await restoreFiles(repository, planned, { directory, tablespaces });
  const options = { directory, tablespaces, bindir, willArchive: true, aboveTimeline, settings: { fsync: "off" } };
  const copy = await recoverCopy(repository, planned, options);
  return use(copy).finally(() => copy.stop());
}

async function rowsOf(copy: RestoredCopy): Promise<number[]> {
  return (await copy.query<{ id: number }>("SELECT id FROM public.rows ORDER BY 1", [], "postgres")).map(
    ({ id }) => id,
  );
}

before(async () => {
  server = new Server(await findPlace({ directory: root }));
  const options = {
    "repo1-path": join(root, "repo"),
    "repo1-cipher-type": "aes-256-cbc",
    "repo1-cipher-pass": "sesame",
    "job-retry": "0",
  };
  const place = { pgdata: server.pgdata, port: server.port, socketDirectory: root };
  const config = renderConfig({ location: "", stanza: "main", options }, place, join(root, "work"));
  writeFileSync(repository.configFile, `${config}pg1-user=postgres\n`);
  const archiveCommand = `pgbackrest --config=${repository.configFile} --stanza=main archive-push %p`;
  await server.initdb(["--wal-segsize=1", "--data-checksums"], { archive_mode: "on", archive_command: archiveCommand });
  await pgbackrest(repository, ["stanza-create", "--no-online"]);
  await server.start();
  await server.query("CREATE TABLE rows (id int)");
  await server.query("ALTER DATABASE template1 ALLOW_CONNECTIONS false");
  await createTablespace("early");
  await pgbackrest(repository, ["backup", "--type=full"]);
  // A backup's time is known only to the second.
  await server.waitForTrue(`now() > '${new Date(Date.now() + 1000).toISOString()}'`);
  await insert(1);
  await insert(2);
  await server.query("SELECT pg_create_restore_point('after two')");
  await createTablespace("late");
  server.configure({ max_connections: "150" });
  await server.stop();
  await server.start();
  await insert(3);
  await archiveNow(server.dsn);
});

after(async () => {
  await server.destroy();
  rmSync(root, { recursive: true, force: true });
});

test("recovery stops at a time, a WAL position and a restore point", async () => {
  assert.deepEqual(await restore(marks["time 1"], rowsOf), [1]);
  assert.deepEqual(await restore(marks["lsn 1"], rowsOf), [1]);
  assert.deepEqual(await restore("after two", rowsOf), [1, 2]);
  for (const target of [marks["time 1"], "latest"]) assert.equal(await restore(target, warningsOf), "");
});

test("a target outside the archive is refused", async () => {
  await assert.rejects(plan("2020-01-01 00:00+00"), /the oldest backup ended at/);
  await assert.rejects(plan("FF/0"), /the archive ends at/);
  await assert.rejects(plan("no such point"), /it is not in the WAL/);
});

test("a time after the last archived commit is refused with that commit's time, and the hint restores all", async () => {
  await server.query("SELECT pg_create_restore_point('not a commit')");
  const last = await server.value("SELECT pg_walfile_name(pg_switch_wal())");
  await server.waitForTrue(`last_archived_wal >= '${last}' FROM pg_stat_archiver`);
  await assert.rejects(restore(new Date().toISOString(), rowsOf), {
    message: /no commit after that time, so earlier ones may be missing too; its last commit was at \d{4}-/,
    hint: /--to latest --timeline 1\./,
  });
  assert.deepEqual(await restore("latest", rowsOf, 1), [1, 2, 3]);
});

test("a WAL position that no record follows is restored, and not passed if more is archived meanwhile", async () => {
  const latest = await plan("latest");
  const planned = { ...latest, stop: { kind: "lsn", lsn: latest.archivedToLsn } } as const;
  await restoreFiles(repository, planned, { directory, tablespaces });
  // Replay starts again without a target, and WAL that is archived in between must not take the copy past the position.
  let hasArchived = false;
  const onProgress = () => {
    if (hasArchived || !existsSync(join(directory, workDirectory, "ended"))) return;
    hasArchived = true;
    const wait =
      "DO $$ BEGIN WHILE EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$') LOOP PERFORM pg_sleep(0.05); END LOOP; END $$";
    const statements = ["SET statement_timeout = '60s'", "CREATE TABLE afterwards ()", "SELECT pg_switch_wal()", wait];
    const pid = Number.parseInt(readFileSync(join(directory, "postmaster.pid"), "utf8"), 10);
    const pids = descendantsOf(processTable(), pid).map((child) => child.pid);
    for (const child of pids) signalUnlessGone(child, "SIGSTOP");
    try {
      execFileSync(join(bindir, "psql"), ["-X", server.dsn, ...statements.flatMap((sql) => ["-c", sql])]);
    } finally {
      for (const child of pids) signalUnlessGone(child, "SIGCONT");
    }
  };
  const copy = await recoverCopy(repository, planned, {
    directory,
    tablespaces,
    bindir,
    willArchive: true,
    onProgress,
  });
  try {
    assert.ok(hasArchived);
    assert.deepEqual(await copy.query("SELECT FROM pg_class WHERE relname = 'afterwards'", [], "postgres"), []);
    assert.deepEqual(await rowsOf(copy), [1, 2, 3]);
  } finally {
    await copy.stop();
  }
});

test("replay passes a higher max_connections, and a new tablespace without touching the live one", async () => {
  await server.query("TRUNCATE late; CHECKPOINT");
  const files = () => readdirSync(join(root, "late"), { recursive: true });
  const live = files();
  const placed = await restore("latest", async (copy) => {
    assert.deepEqual(await rowsOf(copy), [1, 2, 3]);
    assert.deepEqual(await copy.query("TABLE public.late", [], "postgres"), [{ id: 1 }]);
    assert.deepEqual(await copy.query("SHOW max_connections"), [{ max_connections: "150" }]);
    return Object.values((await copy.stop()).tablespaces);
  });
  assert.deepEqual(files(), live);
  assert.deepEqual(
    placed.map(({ path, original }) => [path.startsWith(tablespaces), original]),
    [
      [true, null],
      [true, join(root, "late")],
    ],
  );
});

test("after a restore, targets on the abandoned and on the new timeline are both reached", async () => {
  const { timeline } = await restore(marks["time 1"], async (copy) => copy.fork, undefined, undefined, 3);
  assert.equal(timeline, 4);
  assert.equal(readControlFile(directory).state, "shut down");
  const queued = readdirSync(join(directory, "pg_wal/archive_status")).filter((name) => name.endsWith(".ready"));
  assert.deepEqual(
    queued.filter((name) => !/^00000004\w{16}\./.test(name)),
    ["00000004.history.ready"],
  );
  assert.doesNotMatch(readFileSync(join(directory, "postgresql.auto.conf"), "utf8"), /^re(store|covery)/m);

  await server.stop();
  rmSync(server.pgdata, { recursive: true });
  renameSync(directory, server.pgdata);
  await server.start();
  await server.query("DROP TABLE early");
  await server.query("DROP TABLESPACE early");
  await insert(4);
  await archiveNow(server.dsn);
  assert.deepEqual(await restore("latest", rowsOf), [1, 4]);
  await assert.rejects(plan(marks["lsn 2"]), /exists on timelines 1 and 4/);
  assert.deepEqual(await restore(marks["lsn 2"], rowsOf, 1), [1, 2]);
  const again = await restore(marks["time 2"], async (copy) => [await rowsOf(copy), copy.fork.timeline]);
  assert.deepEqual(again, [[1, 2], 5]);
});

test("abandoned WAL does not replace the missing first segment of a timeline", async (t) => {
  const planned = await plan(marks["time 2"], 4);
  const [segments, lost] = [join(root, `repo/archive/main/${planned.major}-1/0000000400000000`), join(root, "lost")];
  await restoreFiles(repository, planned, { directory, tablespaces });
  renameSync(segments, lost);
  t.after(() => renameSync(lost, segments));
  const recovery = recoverCopy(repository, planned, { directory, tablespaces, bindir, willArchive: false });
  await assert.rejects(
    recovery.then((copy) => copy.stop()),
    /no commit after that time/,
  );
});

test("a time just before DROP DATABASE is refused, with a position that keeps the database", async () => {
  await server.query("CREATE DATABASE shop");
  await insert(5);
  await server.query("DROP DATABASE shop");
  await archiveNow(server.dsn);
  const refusal = await restore(marks["time 5"], rowsOf).catch((error) => `${error.message} ${error.hint}`);
  const [, position] = /"shop" would be lost .* --to (\S+) --timeline 4\./.exec(String(refusal)) ?? [];
  assert.ok(position, String(refusal));
  const read = async (copy: RestoredCopy) => [await rowsOf(copy), await copy.query("SELECT 1 AS id", [], "shop")];
  assert.deepEqual(await restore(position, read, 4), [[1, 4, 5], [{ id: 1 }]]);
});

test("a DROP DATABASE that had failed before the time does not prevent the restore", async () => {
  await server.query("CREATE DATABASE remains");
  // This leaves the row as an interrupted DROP DATABASE does.
  await server.query("UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'remains'");
  await server.query("BEGIN; DELETE FROM pg_database WHERE datname = 'remains'; ROLLBACK");
  await server.query("CREATE TABLE since ()");
  const time = String(await server.value("SELECT clock_timestamp()::text"));
  await server.query("DROP TABLE since");
  await server.query("DROP DATABASE remains");
  await archiveNow(server.dsn);
  assert.deepEqual(await restore(time, rowsOf), [1, 4, 5]);
});

test("a CREATE TABLESPACE record that spans two segments is not replayed into the live directory", async () => {
  const position = async () => Number(await server.value("SELECT pg_current_wal_insert_lsn() - '0/0'"));
  const create = async (name: string) => {
    // The long path makes the record easy to hit.
    const location = join(root, name, ...Array(3).fill("d".repeat(200)));
    mkdirSync(location, { recursive: true });
    const before = await position();
    await server.query(`CREATE TABLESPACE ${name} LOCATION '${location}'`);
    return (await position()) - before;
  };
  await create("warm");
  const bytes = await create("trial");
  const left = async () => 2 ** 20 - ((await position()) % 2 ** 20);
  const fill = (length: number) => server.query(`SELECT pg_logical_emit_message(false, 'f', repeat('x', ${length}))`);
  await server.query("SELECT pg_switch_wal()");
  while ((await left()) > 8000) await fill(Math.ceil(((await left()) - 4000) * 0.9));
  await fill((await left()) - bytes + 350);
  await create("split");
  await archiveNow(server.dsn);
  await assert.rejects(restore("latest", rowsOf), /cannot safely replay the CREATE TABLESPACE at/);
  await pgbackrest(repository, ["backup", "--type=full"]);
  await insert(6);
  await archiveNow(server.dsn);
  assert.deepEqual(await restore("latest", rowsOf), [1, 4, 5, 6]);
});

test("a backup's label is a target, and an earlier backup replaces a damaged one", async () => {
  const earlier = (await plan("latest")).backup.label;
  assert.deepEqual(await restore(earlier, rowsOf), [1, 4, 5]);
  await pgbackrest(repository, ["backup", "--type=full"]);
  const { label } = (await plan("latest")).backup;
  const bundles = join(root, "repo/backup/main", label, "bundle");
  renameSync(bundles, `${bundles}.lost`);
  await assert.rejects(restore("latest", rowsOf), { message: new RegExp(`backup ${label}`), hint: /--backup/ });
  assert.deepEqual(await restore("latest", rowsOf, undefined, earlier), [1, 4, 5, 6]);
  renameSync(`${bundles}.lost`, bundles);
});

test("a backup that was taken while an index of an unlogged table was being built is restored", async () => {
  await server.query(`
    CREATE UNLOGGED TABLE staging AS SELECT 1 AS id;
    CREATE FUNCTION held(id int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(1); SELECT id'`);
  const [holder, builder] = [await server.connect(), await server.connect()];
  await holder.query("SELECT pg_advisory_lock(1)");
  const build = builder.query("CREATE INDEX ON staging (held(id))");
  await server.waitForTrue("EXISTS (SELECT FROM pg_locks WHERE NOT granted)");
  await pgbackrest(repository, ["backup", "--type=incr"]);
  await holder.query("SELECT pg_advisory_unlock(1)");
  await build;
  await archiveNow(server.dsn);
  assert.deepEqual(await restore("latest", rowsOf), [1, 4, 5, 6]);
  assert.doesNotMatch(readFileSync(join(directory, "postgresql.auto.conf"), "utf8"), /pg_replica/);
});

test("a backup that a transaction with many subtransactions spans is restored to each kind of target", async () => {
  const batch = await server.connect();
  await batch.query(`BEGIN; ${"SAVEPOINT next; INSERT INTO rows VALUES (0); ".repeat(70)}`);
  await pgbackrest(repository, ["backup", "--type=incr"]);
  await server.waitForTrue(`now() > '${new Date(Date.now() + 1000).toISOString()}'`);
  await server.query("CREATE TABLE during ()");
  const time = String(await server.value("SELECT clock_timestamp()::text"));
  await archiveNow(server.dsn);
  const read = async (copy: RestoredCopy) => [await rowsOf(copy), await warningsOf(copy), copy.fork.timeline];
  const expected = [[1, 4, 5, 6], "", 8];
  assert.deepEqual(await restore("latest", read, undefined, undefined, 7), expected);
  await batch.query("COMMIT");
  await server.query("DELETE FROM rows WHERE id = 0");
  await archiveNow(server.dsn);
  for (const target of [time, (await plan("latest")).backup.label])
    assert.deepEqual(await restore(target, read, undefined, undefined, 7), expected);
});

test("a backup with doubtful databases is restored only by name, unless there is an earlier one", async (t) => {
  const labels = (await readContents(repository)).databases.flatMap(({ backups }) => backups.map(({ label }) => label));
  const annotate = (label: string, text: string) =>
    pgbackrest(repository, ["annotate", `--set=${label}`, `--annotation=${doubtAnnotation}=${text}`]);
  const { label } = (await plan("latest")).backup;
  t.after(async () => {
    for (const one of labels) await annotate(one, "");
  });
  for (const one of labels) await annotate(one, "shop may be wrong");
  await assert.rejects(plan("latest"), { message: /shop may be wrong/, hint: new RegExp(`--backup ${label}`) });
  assert.equal((await plan("latest", undefined, label)).backup.label, label);
});

test("a missing segment that the backup needs is named", async (t) => {
  const planned = await plan("latest");
  const archive = join(root, `repo/archive/main/${planned.major}-1/0000000400000000`);
  const name = String(await server.value(`SELECT pg_walfile_name('${planned.backup.startLsn}')`));
  const path = join(archive, readdirSync(archive).find((file) => file.startsWith(`${name}-`)) ?? assert.fail(name));
  renameSync(path, join(root, "lost"));
  t.after(() => renameSync(join(root, "lost"), path));
  await restoreFiles(repository, planned, { directory, tablespaces });
  const recovery = recoverCopy(repository, planned, { directory, tablespaces, bindir, willArchive: false });
  await assert.rejects(recovery, new RegExp(`WAL segment ${name} is missing or damaged`));
});

test("a restore ends at damaged WAL only if that is its target, and no later time is listed", async () => {
  await server.query("SELECT pg_logical_emit_message(true, 'test', 'to be overwritten')");
  const path = join("pg_wal", String(await server.value("SELECT pg_walfile_name(pg_current_wal_lsn())")));
  // The server would write the last page again.
  await server.query("SELECT pg_logical_emit_message(true, 'test', repeat('x', 20000))");
  damage(path, readFileSync(join(server.pgdata, path)).indexOf("to be overwritten"));
  await insert(7);
  const time = String(await server.value("SELECT clock_timestamp()::text"));
  await archiveNow(server.dsn);
  await assert.rejects(restore(time, rowsOf), /the archived WAL after \S+ is damaged/);
  const refusal = await restore("latest", rowsOf).catch((error) => `${error.message} ${error.hint}`);
  const [, lsn = ""] = /WAL after (\S+) is damaged .* --to \1 --timeline 4\./.exec(String(refusal)) ?? [];
  assert.ok(lsn, String(refusal));
  assert.deepEqual(await restore(lsn, rowsOf, 4), [1, 4, 5, 6]);
  await recordDamage(repository, { timeline: 4, lsn });
  const { recoverable, warnings } = listContents(await readContents(repository));
  assert.ok(recoverable.every(({ timeline }) => timeline !== 4));
  assert.match(warnings.join(), new RegExp(`the WAL after ${lsn} on timeline 4 may be damaged`));
  await pgbackrest(repository, ["backup", "--type=incr"]);
  const listing = listContents(await readContents(repository));
  assert.equal(listing.recoverable.at(-1)?.from, listing.backups.at(-1)?.finished);
});

test("a backup with a bad page is restored with a warning, and does not prevent an expiry", async () => {
  await server.query("CREATE TABLE old_log AS SELECT generate_series(1, 1000)");
  await server.query("CHECKPOINT");
  damage(String(await server.value("SELECT pg_relation_filepath('old_log')")), 5000);
  await pgbackrest(repository, ["backup", "--type=full"]);
  await restore("latest", async (copy) => {
    assert.match(await warningsOf(copy), /contains pages with invalid checksums/);
    assert.deepEqual(await rowsOf(copy), [1, 4, 5, 6, 7]);
  });
  await pgbackrest(repository, ["expire", "--repo1-retention-full=1", "--dry-run"]);
});

test("a cluster's plan ignores the timelines of another cluster", async () => {
  const entry = JSON.stringify({ clusterId: "", segmentBytes: 2 ** 20, superuser: "postgres", document: {} });
  for (const [timeline, branch] of [
    [1, "original_1_0"],
    [4, "drill_1_0"],
  ] as const)
    await writeArchived(repository, catalogName({ timeline, branch, startedAtMs: Date.now() }), entry);
  const planOn = (presentTimeline: number) =>
    planRestore(
      repository,
      { kind: "latest" },
      { bindir, pgdata: server.pgdata, clusterId: "original", presentTimeline },
    );
  const { timeline, newestTimeline } = await planOn(1);
  assert.deepEqual({ timeline, newestTimeline }, { timeline: 1, newestTimeline: 4 });
  await assert.rejects(planOn(4), /written by another cluster/);
});

test("a backup is recovered if neither template1 nor postgres accepts connections", async () => {
  await server.query("CREATE DATABASE app");
  const run = (sql: string) =>
    withConnection(withParameters(server.dsn, { dbname: "app" }), {}, (client) => client.query(sql));
  await run("ALTER DATABASE postgres ALLOW_CONNECTIONS false");
  await pgbackrest(repository, ["backup", "--type=incr", "--pg1-database=app"]);
  assert.deepEqual(await restore("latest", (copy) => copy.query("SELECT current_database() AS name")), [
    { name: "app" },
  ]);
});

test("a repository that fails during replay is not taken for the end of the archive", async () => {
  const planned = await plan("latest");
  await restoreFiles(repository, planned, { directory, tablespaces });
  const archive = join(root, "repo/archive/main");
  const last = readdirSync(archive, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".zst"));
  writeFileSync(join(archive, last.sort().at(-1) ?? ""), "damaged");
  const options = { directory, tablespaces, bindir, willArchive: false };
  await assert.rejects(recoverCopy(repository, planned, options), /recovery failed/);
});

test("a copy runs no job of an old pg_cron, and drops no slot of a table's initial copy", async (t) => {
  const [publisher, copy] = [new Server(await findPlace()), new Server(await findPlace())];
  t.after(() => Promise.all([publisher.destroy(), copy.destroy()]));
  for (const one of [publisher, copy]) {
    await (await one.initdb([], { wal_level: "logical" })).start();
    await one.query("CREATE TABLE feed (id int); CREATE PUBLICATION feed FOR TABLE feed");
  }
  const uri = `postgresql://postgres@${encodeURIComponent(publisher.directory)}:${publisher.port}/postgres`;
  const strings = [publisher.dsn, `${publisher.dsn} password=`, uri, `${uri}?sslmode=disable`];
  for (const [at, text] of strings.entries()) {
    const connection = pg.escapeLiteral(text);
    await copy.query(
      `CREATE SUBSCRIPTION s${at} CONNECTION ${connection} PUBLICATION feed WITH (enabled = false, create_slot = false)`,
    );
  }
  if (major >= 19) {
    await copy.query(`CREATE EXTENSION postgres_fdw;
      CREATE SERVER publisher FOREIGN DATA WRAPPER postgres_fdw
        OPTIONS (host '${publisher.directory}', port '${publisher.port}', dbname 'postgres');
      CREATE USER MAPPING FOR PUBLIC SERVER publisher OPTIONS (user 'postgres')`);
    await copy.query(
      "CREATE SUBSCRIPTION s4 SERVER publisher PUBLICATION feed WITH (enabled = false, create_slot = false)",
    );
    strings.push("");
  }
  const slots = await copy.query<{
    name: string;
  }>(`SELECT concat_ws('_', 'pg', srsubid, 'sync', srrelid, system_identifier) AS name
    FROM pg_subscription_rel, pg_control_system()`);
  for (const { name } of slots) await publisher.query(`SELECT pg_create_physical_replication_slot('${name}')`);
  await copy.query(cronSql("1.5"));
  await copy.stop();

  const node = { pgdata: copy.pgdata, configFile: join(copy.pgdata, "postgresql.conf"), advertiseDsn: copy.dsn };
  for (const database of ["missing", "postgres"]) {
    const settings = new Map(Object.entries({ shared_preload_libraries: "pg_cron", "cron.database_name": database }));
    await detachDatabase({ ...node, settings }, bindir);
  }
  await copy.start();
  assert.equal(await copy.value("TABLE cron.job"), false);
  const endings = [" ", "'' ", "?", "&", ""].map((separator) => `${separator}service=detached_copy`);
  assert.deepEqual(
    await copy.value("SELECT array_agg(subconninfo ORDER BY subname) FROM pg_subscription"),
    strings.map((text, at) => text + endings[at]),
  );
  for (const at of strings.keys()) await copy.query(`DROP SUBSCRIPTION s${at}`);
  assert.equal(await publisher.value("SELECT count(*)::int FROM pg_replication_slots"), strings.length);
  await copy.query("DROP SERVER IF EXISTS publisher CASCADE");
});

test("a copy with a subscription, a scheduler and an archiver stays silent in every private server", async (t) => {
  const original = new ActiveServer(await findPlace());
  t.after(() => original.destroy());
  await original.createBackupAndCrash();
  const { directory: home, pgdata } = original;
  const node = { pgdata, bindir, major, configFile: join(pgdata, "postgresql.conf") };
  const upgrade = { root: home };
  const target = { pgdata: join(home, "upgraded"), bindir, major, superuser: "postgres" };

  const paths = {
    async "a cloned machine"() {
      const copy = { pgdata: join(home, "clone"), configFile: join(home, "clone/postgresql.conf") };
      cpSync(pgdata, copy.pgdata, { recursive: true });
      await detachDatabase({ ...copy, settings: new Map(), advertiseDsn: original.dsn }, bindir);
      assert.equal(readFileSync(join(copy.pgdata, "postmaster.opts"), "utf8"), original.read("postmaster.opts"));
    },
    "crash recovery before a rewind": () => runSingleUserRecovery(node),
    async "a backup's verification"() {
      const server = { ...node, systemIdentifier: readControlFile(pgdata).systemIdentifier };
      const request = { directory: home, signal: t.signal, onPercent: () => undefined };
      await verifyBackup(original.repository, { server, stateDir: home } as unknown as BackupNode, request);
    },
    async "restore --into"() {
      const into = join(home, "into");
      await runRestoreInto({ into, repo: original.location, bindir }, fakeTerminal());
      await runTool("pg_ctl", ["-D", join(into, "data"), "-w", "stop"]);
    },
    async "an upgrade's trial start"() {
      const origin = { superuser: "postgres", encoding: "UTF8", collate: "C.UTF-8", ctype: "C.UTF-8" };
      await createCluster(upgrade, target, node, origin);
      await tryStart(upgrade, target, node, true);
    },
    async pg_upgrade() {
      await runPgUpgrade(upgrade, { old: node, target, superuser: "postgres", logFile: join(home, "upgrade.log") });
      await runStatements(upgrade, target, "postgres", ["ALTER SUBSCRIPTION s ENABLE"]);
      await tryStart(upgrade, target, node, true);
    },
  };
  for (const [name, run] of Object.entries(paths)) {
    await run();
    assert.deepEqual(original.acts(), [], name);
  }
});
