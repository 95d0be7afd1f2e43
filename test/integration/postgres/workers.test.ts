// The agent's access to its server through background workers.
// @postgres 13 17 19
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import * as fc from "fast-check";
import type { NodeFlags } from "../../../src/cli/node/node-options.js";
import { addReplicationRole } from "../../../src/cli/node/replication-role.js";
import type { ServerAccess } from "../../../src/postgres/access/types.js";
import { createWorkerAccess } from "../../../src/postgres/access/worker-access.js";
import { scramVerifier } from "../../../src/postgres/client/scram.js";
import { Configurator } from "../../../src/postgres/config/configure.js";
import type { DisabledLine } from "../../../src/postgres/config/rejected-lines.js";
import { titleOf } from "../../../src/postgres/os/processes.js";
import { major } from "../../harness/installation.js";
import { unpadded } from "../../harness/positions.js";
import { waitFor } from "../../harness/wait.js";
import { withLibrary } from "./library.js";
import { type ControlledServer, caughtUp, ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
const deadlines = { connectMs: 10_000, queryMs: 10_000, probeMs: 10_000, checkpointMs: 30_000 };
const token = { term: 1, index: 1 };
const prepares = "max_prepared_transactions=2";
let server: ControlledServer;
let key: string;

before(async () => {
  server = await cluster.primary([...withLibrary("a", cluster), prepares]);
  key = server.markerKey;
  const local = server.local(deadlines);
  await local.promote(10_000);
  await local.writeMarker({ token, parent: null, node: "a", markerKey: key });
  await local.close();
  await server.open();
});
after(() => cluster.close());

function accessTo(t: { after(run: () => void): void }, target: ControlledServer): ServerAccess {
  const options = { dsn: () => target.dsn, markerKey: key, deadlines };
  assert.ok(target.workers);
  const access = createWorkerAccess(target.workers, options);
  t.after(() => access.close());
  return access;
}

test("the status shows where the last commit ends, and ignores WAL that holds none", async (t) => {
  const access = accessTo(t, server);
  const advances = async (...statements: string[]) => {
    const before = (await access.status()).commitLsn;
    for (const statement of statements) await server.query(statement);
    return (await access.status()).commitLsn !== before;
  };
  assert(await advances("CREATE TABLE c (i int)"));
  assert(await advances("BEGIN; SET LOCAL synchronous_commit = off; INSERT INTO c VALUES (1); COMMIT"));
  assert(await advances("BEGIN; INSERT INTO c VALUES (2); PREPARE TRANSACTION 'p'"));
  assert(await advances("COMMIT PREPARED 'p'"));
  assert(!(await advances("BEGIN; CREATE INDEX ON c (i); ROLLBACK", "CHECKPOINT", "SELECT pg_switch_wal()")));
});

test("shared memory and SQL report the same status on a primary and on a standby", async (t) => {
  const standby = await cluster.standbyNode("standby", server, [prepares]);
  await server.query("CREATE TABLE t (i int)");
  await caughtUp(server, standby);
  const sql = `
    SELECT r AS "inRecovery", current_setting('server_version_num')::int AS "versionNum",
      (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::float8 AS "startedAtUs",
      CASE WHEN r THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END::text AS lsn,
      (SELECT pid FROM pg_stat_wal_receiver) AS receiver, ARRAY(SELECT pid FROM pg_stat_replication) AS senders,
      current_setting('primary_conninfo') AS upstream, current_setting('max_prepared_transactions')::int AS prepares
    FROM pg_is_in_recovery() r`;
  for (const target of [server, standby]) {
    const access = accessTo(t, target);
    await waitFor(`both statuses of ${target.name} to agree`, async () => {
      const { inRecovery, versionNum, startedAtUs, ...status } = await access.status();
      const [row] = await target.query(sql);
      assert.deepEqual(
        { ...row, lsn: unpadded(String(row?.lsn)) },
        {
          inRecovery,
          versionNum,
          startedAtUs,
          lsn: status.replayLsn ?? status.flushLsn,
          receiver: status.receiver?.pid ?? null,
          senders: status.senders.map(({ pid }) => pid),
          upstream: status.settings.primaryConninfo,
          prepares: status.limits.max_prepared_transactions,
        },
      );
      return true;
    });
  }
  await standby.terminate();
});

test("parameters reach the SQL worker unchanged, whatever the database's settings", async (t) => {
  const admin = await server.connect();
  await admin.query("CREATE ROLE low");
  for (const setting of [
    ...(major < 19 ? ["standard_conforming_strings = off"] : []),
    "backslash_quote = off",
    "array_nulls = off",
    "role = low",
    "statement_timeout = 1",
    "exit_on_error = on",
    "search_path = ''",
    "session_preload_libraries = missing",
    "default_transaction_read_only = on",
  ]) {
    await admin.query(`ALTER DATABASE postgres SET ${setting}`);
  }
  t.after(() => admin.query("ALTER DATABASE postgres RESET ALL"));
  const { sql } = accessTo(t, server);
  await assert.rejects(sql.query("SELECT 1 / 0"), { sqlState: "22012" });
  const text = fc.string({ unit: fc.constantFrom("'", "\\", '"', "$1", "$&", "\n", ",", "{", "NULL", "é", " ") });
  await fc.assert(
    fc.property(text, fc.array(fc.option(text)), async (one, many) => {
      const rows = await sql.query("SELECT $1::text AS one, $2::text[] AS many, '$1\\' AS fixed", [one, many]);
      assert.deepEqual(rows, [{ one, many, fixed: "$1\\" }]);
    }),
    { seed: 1 },
  );
  assert.equal((await sql.query("SELECT txid_current() FROM pg_authid LIMIT 1")).length, 1);
});

test("a password's verifier is not logged, whichever statements and plans the server logs", async (t) => {
  const admin = await server.connect();
  t.after(() => admin.query("ALTER DATABASE postgres RESET ALL"));
  const { rows } = await admin.query("SELECT name FROM pg_settings WHERE name ~ '^debug_print_'");
  for (const setting of ["log_statement = 'all'", ...rows.map(({ name }) => `${name} = on`)])
    await admin.query(`ALTER DATABASE postgres SET ${setting}`);
  const from = server.log().length;
  await accessTo(t, server).sql.query(`CREATE ROLE secretive PASSWORD '${scramVerifier("pw")}'`);
  const flags = { pgdata: server.pgdata, replicationUser: "secretive", superuserDsn: server.dsn };
  await addReplicationRole({ ...flags, advertiseDsn: `${server.dsn} password=pw` } as NodeFlags, []);
  await admin.query("DO $$ BEGIN RAISE LOG 'after the verifiers'; END $$");
  await waitFor("the next log line", () => server.log().includes("after the verifiers"));
  assert.doesNotMatch(server.log().slice(from), /SCRAM-SHA-256/);
});

test("a lock on every catalog blocks no observation or probe, and leaves nothing waiting", async () => {
  const locker = await server.connect();
  const { rows } = await locker.query("SELECT relname FROM pg_class WHERE relkind = 'r' AND relname ~ '^pg_'");
  await locker.query(`BEGIN; LOCK ${rows.map(({ relname }) => relname).join(", ")}`);
  const local = server.local(deadlines);
  try {
    const { reachable, inRecovery, markerToken } = await local.observe(true, () => token);
    assert.deepEqual([reachable, inRecovery, markerToken], [true, false, token]);
    await local.probeCommit(key);
    await local.checkpoint();
    await local.setSyncList({ members: [], acks: 0 }, 10_000);
    await assert.rejects(local.inspect("SELECT 1"), { sqlState: "55P03" });
    const waiting = (await locker.query("SELECT pid FROM pg_locks WHERE NOT granted")).rows.map(({ pid }) =>
      titleOf(pid),
    );
    assert.deepEqual(
      waiting.filter((title) => !title.includes("logical replication launcher")),
      [],
    );
    await locker.query("ROLLBACK");
    assert.deepEqual(await local.inspect("SELECT 1 AS one"), [{ one: 1 }]);
  } finally {
    await locker.end();
    await local.close();
  }
});

test("the health probe uses no transaction ID and leaves the server idle", async (t) => {
  const access = accessTo(t, server);
  const nextXid = () => server.text("SELECT txid_snapshot_xmax(txid_current_snapshot())");
  const xid = await nextXid();
  await access.checkpoint();
  const { flushLsn } = await access.status();
  assert.notEqual(await access.flushRecord(), flushLsn);
  assert.equal(await access.isIdle(), true);
  assert.equal(await nextXid(), xid);
  await server.query("INSERT INTO t VALUES (1)");
  assert.equal(await access.isIdle(), false);
});

test("both workers are replaced when they exit together, although nothing else wakes the postmaster", async (t) => {
  // Before PostgreSQL 16, the postmaster overlooks one of the exits in about every tenth round.
  for (let round = 0; round < 50; round++) {
    const access = accessTo(t, server);
    assert.equal((await access.status()).inRecovery, false);
    assert.deepEqual(await access.sql.query("SELECT 1 AS one"), [{ one: 1 }]);
    await access.close();
  }
});

test("a worker does not serve another operating system user", { skip: process.getuid?.() !== 0 }, () => {
  const client = `require("net").connect("\\0${server.workers?.control}")
    .on("data", () => { console.log("served"); process.exit(); }).on("error", () => {})
    .on("close", () => console.log("refused")).write("\\0\\0\\0\\x07status\\0")`;
  const runAs = (uid: number) => execFileSync(process.execPath, ["-e", client], { uid, cwd: "/" }).toString().trim();
  assert.deepEqual([runAs(0), runAs(65534)], ["served", "refused"]);
});

test("a reload disables exactly the rejected lines and keeps the values in force", async (t) => {
  const path = join(server.pgdata, "postgresql.conf");
  const original = readFileSync(path, "latin1");
  t.after(() => writeFileSync(path, original, "latin1"));
  const disabled: DisabledLine[] = [];
  const configurator = new Configurator(accessTo(t, server), (line) => disabled.push(line));
  appendFileSync(path, "archive_command = 'true'\nvacuum_cost_limit = 321\n");
  await configurator.apply({ deadlock_timeout: "2s" });
  await waitFor("the settings to be loaded", async () => (await server.text("SHOW deadlock_timeout")) === "2s");

  const good = "# caf\xe9\r\nSORT_MEM = 5MB\nsome.placeholder = 1\ntemp_buffers = 'invalid but not fatal'\n";
  const bad = ["archive_command = cp a b", "vacuum_cost_limt = 1", "include 'missing.conf'"];
  const broken = `${original}${bad.join("\n")}\n${good}geqo =`;
  writeFileSync(path, broken, "latin1");
  await configurator.apply({ deadlock_timeout: "3s" });

  await waitFor("the reload", async () => (await server.text("SHOW deadlock_timeout")) === "3s");
  assert.equal(await server.text("SELECT reset_val FROM pg_settings WHERE name = 'archive_command'"), "true");
  assert.equal(await server.text("SHOW vacuum_cost_limit"), "321");
  assert.deepEqual(disabled.map(({ line }) => broken.split("\n")[line - 1]).sort(), [...bad, "geqo ="].sort());
  for (const { backup } of disabled) assert.equal(readFileSync(backup, "latin1"), broken);
  const undone = readFileSync(path, "latin1").replace(/# disabled by pg_replica: |.*# kept by pg_replica\n/g, "");
  assert.equal(undone, `${broken}\n`);
});

test("with too few worker slots, a standby raises the limit, and can be promoted", async () => {
  const small = new ServerGroup();
  try {
    // The launcher of logical replication and pg_prewarm take both slots.
    const limit = "max_worker_processes=2";
    const plain = await small.primary([limit]);
    const libraries = "shared_preload_libraries=pg_prewarm,pg_replica";
    const standby = await small.standby("standby", plain, [...withLibrary("b", small), libraries, limit]);
    assert.match(standby.log(), /starting with max_worker_processes = 5 instead of 2/);
    const local = standby.local();
    await local.promote(60_000);
    assert.deepEqual(await local.inspect("SELECT current_setting('max_worker_processes') AS n"), [{ n: "5" }]);
  } finally {
    await small.close();
  }
});
