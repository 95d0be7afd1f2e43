// Each version of PostgreSQL has the names and messages that pg_replica matches. test/support/matches/known.ts lists them.
// @postgres 19 13 14 15 16 17 18
import assert from "node:assert/strict";
import { copyFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { compareLsn } from "../../../src/control/values/lsn.js";
import { dumpRecords, redirectTablespaces } from "../../../src/features/backups/tasks/wal-records.js";
import type { Session } from "../../../src/postgres/access/types.js";
import { readResourceUse } from "../../../src/postgres/checks/resources.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { ServerStallProbes } from "../../../src/postgres/observe/stall-probes.js";
import { titleOf } from "../../../src/postgres/os/processes.js";
import { isArchiver } from "../../../src/postgres/prepare/orphans.js";
import { removedCatalogRows } from "../../../src/postgres/retention/catalog-pruning.js";
import { isLogCollector } from "../../../src/postgres/server/postmaster.js";
import { parseTitle } from "../../../src/postgres/server/shutdown-progress.js";
import { findStartupProcess } from "../../../src/postgres/server/startup-process.js";
import type { WalDamage } from "../../../src/postgres/wal/damaged-wal.js";
import { countCommits } from "../../../src/postgres/wal/lost-commits.js";
import { bindir, major, pgConfig, runTool } from "../../harness/installation.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import * as known from "../../support/matches/known.js";
import { quotedCamelCase } from "../../support/matches/scan.js";
import { type ControlledServer, caughtUp, ServerGroup } from "../postgres/servers.js";

const servers = new ServerGroup();
const archiveMayEnd = join(servers.directory, "archive-may-end");
let primary: ControlledServer;
let standby: ControlledServer;

before(async () => {
  primary = await servers.primary([
    "cluster_name=main",
    "logging_collector=on",
    "archive_mode=on",
    `archive_command=until [ -e ${archiveMayEnd} ]; do sleep 0.1; done`,
    ...(major >= 17 ? ["summarize_wal=on"] : []),
  ]);
  standby = await servers.standby("standby", primary, ["max_standby_streaming_delay=-1"]);
});
after(async () => {
  writeFileSync(archiveMayEnd, "");
  await servers.close();
});

/** Returns the spellings that this version should have. */
function expected(entries: readonly known.Known[]): string[] {
  const current = entries.filter(({ since = 0, until = Infinity }) => since <= major && major <= until);
  return current.map(({ text, as = text }) => as);
}

function readProgram(name: string): Buffer {
  const paths = [bindir, pgConfig("--libdir")].map((directory) => join(directory, name));
  return readFileSync(paths.find(existsSync) ?? name);
}

const lacking = (names: readonly string[], has: (name: string) => boolean) => names.filter((name) => !has(name));
const flushLsn = () => primary.text("SELECT pg_current_wal_flush_lsn()");

test("each program contains the messages that are expected of it", () => {
  const missing = [known.messages, known.unscannedMessages].flatMap(Object.entries).flatMap(([name, entries]) => {
    const program = readProgram(name);
    return lacking(expected(entries), (text) => program.includes(text)).map((text) => `${name}: ${text}`);
  });
  assert.deepEqual(missing, []);
});

test("the server has the wait events and their types", async () => {
  if (major < 17) {
    // There is no catalog of them yet.
    const program = readProgram("postgres");
    const names = expected([...known.waitEvents, ...known.waitEventTypes]);
    assert.deepEqual(
      lacking(names, (name) => program.includes(`${name}\0`)),
      [],
    );
    return;
  }
  const events = await primary.query<{ type: string; name: string }>("SELECT type, name FROM pg_wait_events");
  const isEvent = (text: string) => events.some(({ name }) => name === text);
  assert.deepEqual(lacking(expected(known.waitEvents), isEvent), []);
  assert.deepEqual(
    lacking(expected(known.waitEventTypes), (text) => events.some(({ type }) => type === text)),
    [],
  );
  const unlisted = quotedCamelCase().filter(
    ({ text }) =>
      isEvent(text) && !known.ownNames.includes(text) && !known.waitEvents.some((event) => event.text === text),
  );
  assert.deepEqual(unlisted, [], "add these to test/support/matches/known.ts");
});

test("the servers show the backend types, and only one of their own processes counts as a background worker", async () => {
  const typesSql = "SELECT backend_type AS type FROM pg_stat_activity";
  const rows = [...(await primary.query(typesSql)), ...(await standby.query(typesSql))];
  assert.deepEqual(
    lacking(expected(known.backendTypes), (name) => rows.some(({ type }) => type === name)),
    [],
  );
  for (const server of [primary, standby]) {
    const client = await server.connect();
    const use = await readResourceUse(async (text, values) => (await client.query(text, values && [...values])).rows);
    assert.equal(Number(use?.otherWorkers), 1, "the logical replication launcher");
  }
});

test("the processes are recognized by their titles", async () => {
  const children = () => childPids(primary.postmasterPid());
  const ofKind = (wanted: string) =>
    children().flatMap((pid) => {
      const named = parseTitle(titleOf(pid));
      return named?.kind === wanted ? [{ pid, ...named }] : [];
    });
  const waitForArchiver = (title: RegExp) =>
    waitFor(
      `the archiver's title to be ${title}`,
      () => title.test(ofKind("archiver")[0]?.title ?? "") || children().map(titleOf).join(),
    );
  await waitForArchiver(/archiving/);
  assert.deepEqual(
    children().filter(isArchiver),
    ofKind("archiver").map(({ pid }) => pid),
  );
  writeFileSync(archiveMayEnd, "");
  await waitForArchiver(/last was/);
  assert.equal(ofKind("checkpointer").length, 1);
  assert.equal(children().filter(isLogCollector).length, 1);
  // The title has no position until the sender has sent something.
  await primary.query("CREATE TABLE sent ()");
  const lsn = await flushLsn();
  await waitFor(
    "the WAL sender to show its position",
    () => compareLsn(ofKind("walsender")[0]?.sentLsn ?? "0/0", lsn) >= 0,
  );
  // A shutdown does not wait for these.
  const lasting = ofKind("other").filter(({ title }) => /logger|collector|\bio\b/i.test(title));
  assert.deepEqual(lasting, []);
  const startupPid = await standby.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'");
  assert.equal(findStartupProcess(standby.pgdata), startupPid);
});

test("replay that waits for a query's buffer pin or lock is recognized as a conflict", async () => {
  const sql = { query: (text: string) => standby.query(text) } as unknown as Session;
  const stallProbes = new ServerStallProbes({ sql, status: assert.fail }, standby.pgdata, {} as WalDamage);
  await primary.query("CREATE TABLE pinned AS SELECT 1 AS id");
  await primary.query("BEGIN; INSERT INTO pinned VALUES (2); ROLLBACK");
  await primary.query("CREATE TABLE flushed ()");
  await caughtUp(primary, standby);
  assert.equal(await stallProbes.recoveryConflict(), "none");
  const reader = await standby.connect();
  const [{ pid }] = (await reader.query("SELECT pg_backend_pid() AS pid")).rows;
  for (const [statement, type, conflict] of [
    ["VACUUM pinned", "^Buffer", { pid: null }],
    ["TRUNCATE pinned", "^Lock", { pid }],
  ] as const) {
    await reader.query("BEGIN; DECLARE held CURSOR FOR SELECT * FROM pinned; FETCH 1 FROM held");
    await primary.query(statement);
    await primary.query("INSERT INTO flushed DEFAULT VALUES");
    await standby.waitForTrue(`wait_event_type ~ '${type}' FROM pg_stat_activity WHERE backend_type = 'startup'`);
    await waitFor(`the conflict with ${statement}`, async () => {
      assert.deepEqual(await stallProbes.recoveryConflict(), conflict);
      return true;
    });
    await reader.query("COMMIT");
    await caughtUp(primary, standby);
  }
});

test("pg_waldump's descriptions of records are understood", async () => {
  const { pgdata } = primary;
  const location = join(servers.directory, "tablespace");
  await runTool("/bin/mkdir", [location]);
  // The standby would replay the tablespace into the same directory.
  await standby.stop();
  await primary.query("CHECKPOINT");
  const fromLsn = await flushLsn();
  for (const statement of [
    "CREATE TABLE dropped ()",
    "DROP TABLE dropped",
    `CREATE TABLESPACE space LOCATION '${location}'`,
    "SELECT pg_logical_emit_message(true, 'pg_replica.probe', '')",
  ])
    await primary.query(statement);
  const commitsLsn = await flushLsn();
  await primary.query("VACUUM pg_class");
  await primary.query("SELECT pg_create_restore_point('a point')");
  await primary.query("CHECKPOINT");
  const lsn = await flushLsn();
  const control = readControlFile(pgdata);

  const commits = await countCommits({ bindir, pgdata }, { timeline: 1, fromLsn, endLsn: commitsLsn }, 60_000);
  assert.equal(commits, major >= 14 ? 3 : 4, "pg_waldump shows the prefix of a message from PostgreSQL 14 on");

  const position = { lsn, timeline: 1, segmentBytes: control.walSegmentBytes };
  const removals = await removedCatalogRows({ bindir, pgdata }, position, fromLsn, fromLsn);
  const database = await primary.value("SELECT oid FROM pg_database WHERE datname = current_database()");
  assert(
    removals.some((removal) => removal.database === database),
    JSON.stringify(removals),
  );

  const range = ["-p", join(pgdata, "pg_wal"), "-s", fromLsn, "-e", lsn];
  const points = await dumpRecords(bindir, "XLOG", range, /^RESTORE_POINT/);
  assert.deepEqual(
    points.map(({ description }) => description),
    ["RESTORE_POINT a point"],
  );

  const segment = await primary.text(`SELECT pg_walfile_name('${commitsLsn}')`);
  const copy = join(servers.directory, segment);
  copyFileSync(join(pgdata, "pg_wal", segment), copy);
  assert.deepEqual([...(await redirectTablespaces(bindir, copy, control)).values()], [location]);
});
