// Once a commit has waited for a few seconds, new ones are held where they can still roll back.
// @postgres 13 19
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { after, afterEach, before, describe, it } from "node:test";
import type pg from "pg";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ShiftedClocks } from "../../lab/clock-shim.js";
import { backendPid } from "./fault-points.js";
import { FakeAgentServer } from "./server.js";
import { Attempt, insert, markerSession, quorum, reconfigure, row, Standby, waitsForStandby } from "./standby.js";

describe("commits during a stall", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  let clocks: ShiftedClocks;
  let waiter: Attempt;
  before(async () => {
    server = await FakeAgentServer.create({ autovacuum: "off" });
    clocks = new ShiftedClocks(server.directory);
    await server.start([], clocks.environment);
    await server.makeWritable();
    await server.value(`CREATE TABLE t (way text); CREATE TABLE hot AS SELECT 0 AS n;
      CREATE PROCEDURE writes(name text) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (name); COMMIT; END $$`);
    standby = await Standby.of(server, "b");
    await reconfigure(server, quorum);
    await server.value("CHECKPOINT");
  });
  afterEach(async () => {
    standby.thaw();
    await waiter.ended;
  });
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  /** Leaves one commit waiting, ages it past a short outage, and returns its PID. */
  async function stall(sql = "UPDATE hot SET n = n + 1"): Promise<number> {
    const client = await server.connect();
    await standby.freeze();
    waiter = new Attempt(client.query(sql));
    await waitsForStandby(server, backendPid(client));
    // As with a real agent, a request for the status lets the server note what the standby has confirmed.
    await server.oldestCommitWaitMs();
    clocks.move(6, "boottime");
    return backendPid(client);
  }

  async function held(sql: string, connected?: pg.Client) {
    const client = connected ?? (await server.connect());
    const notices: string[] = [];
    client.on("notice", ({ message = "" }) => notices.push(message));
    const attempt = new Attempt(client.query(sql));
    await waitFor("the notice", () => notices.some((text) => text.includes("commit is held")));
    return { client, pid: backendPid(client), attempt, notices };
  }

  const waitForExit = (pid: number) => waitFor(`process ${pid} to exit`, () => !processIsAlive(pid));

  const ways: Readonly<Record<string, (name: string) => string>> = {
    "an autocommit statement": insert,
    "a block": (name) => `BEGIN; ${insert(name)}; COMMIT`,
    "a procedure": (name) => `CALL writes('${name}')`,
    "PREPARE TRANSACTION": (name) => `BEGIN; ${insert(name)}; PREPARE TRANSACTION '${name}'`,
    "a write that changes no row": () => "DELETE FROM t WHERE false",
  };
  for (const [name, sql] of Object.entries(ways)) {
    it(`a cancel, a timeout, a termination or a disconnection rolls back ${name}`, async () => {
      await stall();
      const canceled = await held(sql(name));
      await server.value(`SELECT pg_cancel_backend(${canceled.pid})`);
      assert.equal((await canceled.attempt.failed()).code, "57014");
      await canceled.client.query("SELECT 1");

      const impatient = await server.connect({ options: "-c statement_timeout=300" });
      await assert.rejects(impatient.query(sql(name)), { code: "57014", message: /statement timeout/ });

      const terminated = await held(sql(name));
      await server.value(`SELECT pg_terminate_backend(${terminated.pid})`);
      assert.equal((await terminated.attempt.failed()).code, "57P01");

      const abandoned = await held(sql(name));
      // Like libpq, send Terminate first, which the backend leaves unread.
      abandoned.client.connection.stream.end(Buffer.from("X\0\0\0\x04", "latin1"));
      await waitForExit(abandoned.pid);

      standby.thaw();
      await waiter.acknowledged();
      assert.equal(await server.value(row(name)), false);
      assert.equal(await server.value("SELECT count(*) FROM pg_prepared_xacts"), "0");
    });
  }

  it("a held commit gets one notice, and succeeds when the standby returns", async () => {
    await stall();
    const { attempt, notices } = await held(insert("patient"));
    standby.thaw();
    await attempt.acknowledged();
    assert.equal(notices.length, 1);
    await waitFor("the row on the standby", async () => (await standby.value(row("patient"))) === true);
  });

  it("a held commit does not time out while a standby that is far behind makes progress", async () => {
    const from = String(await server.value("SELECT pg_current_wal_flush_lsn()"));
    let flushed = BigInt(String(await server.value(`SELECT '${from}'::pg_lsn - '0/0'`)));
    const slow = await server.walsender("postgres", "b", "true");
    const stream = new Attempt(slow.query(`START_REPLICATION ${from}`));
    const confirmOneByte = () => {
      const report = Buffer.alloc(39);
      report.write("d\0\0\0\x26r", "latin1");
      flushed += 1n;
      for (const offset of [6, 14]) report.writeBigUInt64BE(flushed, offset);
      slow.connection.stream.write(report);
    };
    const client = await server.connect();
    await client.query(`BEGIN; ${insert("behind a load")}; SET LOCAL statement_timeout = '1s'`);
    await stall("CREATE TABLE loaded AS SELECT generate_series(1, 1000)");
    await waitFor("the slow standby's first report", async () => {
      confirmOneByte();
      return server.value(
        `SELECT count(*) > 0 FROM pg_stat_replication WHERE flush_lsn > '${from}' AND replay_lsn IS NULL`,
      );
    });
    const { pid, attempt } = await held("COMMIT", client);
    await waitFor("its timeout to pass", () => {
      confirmOneByte();
      return server.value(`SELECT clock_timestamp() - query_start > '1300ms' FROM pg_stat_activity WHERE pid = ${pid}`);
    });
    standby.thaw();
    await attempt.acknowledged();
    slow.connection.stream.destroy();
    await stream.failed();
  });

  it("a statement that begins during a stall ends when its client leaves, and an older one runs on", async () => {
    const running = async (sql: string, waitType: string) => {
      const client = await server.connect();
      const attempt = new Attempt(client.query(sql));
      const pid = backendPid(client);
      await server.waitForTrue(`(SELECT wait_event_type FROM pg_stat_activity WHERE pid = ${pid}) = '${waitType}'`);
      const abandon = async () => {
        const { stream } = client.connection;
        stream.end(Buffer.from("X\0\0\0\x04", "latin1"), () => stream.destroy());
        await attempt.failed();
      };
      return { pid, attempt, abandon };
    };
    await server.value("CREATE TABLE altered ()");
    const older = await running("SELECT pg_sleep(600)", "Timeout");
    await older.abandon();
    clocks.move(60, "realtime");
    await stall("UPDATE hot SET n = n + 1; ALTER TABLE altered ADD n int; SELECT pg_advisory_xact_lock(1); NOTIFY n");
    const patient = await running("TABLE altered", "Lock");
    const requests = [
      ["UPDATE hot SET n = -1", "Lock"],
      ["TABLE altered", "Lock"],
      ["SELECT pg_advisory_lock(1)", "Lock"],
      ["SELECT pg_notify('n', '')", "Lock"],
      [`${insert("notifies")}; LOCK altered`, "Lock"],
      ["DO $$ BEGIN WHILE NOT pg_try_advisory_lock(1) LOOP PERFORM pg_sleep(1); END LOOP; END $$", "Timeout"],
    ] as const;
    const abandoned = await Promise.all(requests.map(([sql, waitType]) => running(sql, waitType)));
    for (const { abandon } of abandoned) await abandon();
    for (const { pid } of abandoned) await waitForExit(pid);
    assert.equal(await server.value(`SELECT pg_terminate_backend(${older.pid})`), true);
    standby.thaw();
    await patient.attempt.acknowledged();
  });

  it("a canceled statement that would have created or removed a directory has not done so", async () => {
    await server.value("CREATE DATABASE kept");
    const directories = () => readdirSync(`${server.pgdata}/base`);
    const before = directories();
    await stall();
    for (const sql of ["CREATE DATABASE canceled", "DROP DATABASE kept"]) {
      const { pid, attempt } = await held(sql);
      await server.value(`SELECT pg_cancel_backend(${pid})`);
      assert.equal((await attempt.failed()).code, "57014");
      assert.deepEqual(directories(), before, sql);
    }
  });

  it("a CREATE DATABASE that began before the stall is not held after it has copied the files", async () => {
    const [blocker, client] = [await server.connect(), await server.connect()];
    await blocker.query("BEGIN; COMMENT ON DATABASE template1 IS NULL");
    const notices: unknown[] = [];
    client.on("notice", (notice) => notices.push(notice));
    const attempt = new Attempt(client.query("CREATE DATABASE copied"));
    await server.waitForTrue(
      `(SELECT wait_event_type FROM pg_stat_activity WHERE pid = ${backendPid(client)}) = 'Lock'`,
    );
    await stall();
    await blocker.query("ROLLBACK");
    await waitsForStandby(server, backendPid(client));
    standby.thaw();
    await attempt.acknowledged();
    assert.deepEqual(notices, []);
  });

  it("the time that a commit has queued behind a NOTIFY does not count as a stall", async () => {
    const options = "-c pg_replica.honor_synchronous_commit=on -c synchronous_commit=remote_write";
    const [ahead, queued] = [await server.connect({ options }), await server.connect()];
    await standby.freeze();
    const first = new Attempt(ahead.query(`${insert("ahead")}; NOTIFY n`));
    await waitsForStandby(server, backendPid(ahead));
    waiter = new Attempt(queued.query(`${insert("queued")}; NOTIFY n`));
    await server.waitForTrue(
      `(SELECT wait_event_type FROM pg_stat_activity WHERE pid = ${backendPid(queued)}) = 'Lock'`,
    );
    clocks.move(60, "boottime");
    assert.ok(((await server.oldestCommitWaitMs()) ?? 0) >= 60_000);
    // A cancel ends the wait of an exempt commit.
    await server.value(`SELECT pg_cancel_backend(${backendPid(ahead)})`);
    await first.acknowledged();
    await waitsForStandby(server, backendPid(queued));
    assert.ok(((await server.oldestCommitWaitMs()) ?? Number.NaN) < 60_000);
  });

  it("a commit is held before a foreign partition commits", async () => {
    await server.value(`CREATE EXTENSION postgres_fdw;
      CREATE SERVER itself FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '${server.directory}', port '${server.port}');
      CREATE USER MAPPING FOR postgres SERVER itself;
      CREATE UNLOGGED TABLE shard (n int);
      CREATE TABLE routed (n int) PARTITION BY LIST (n);
      CREATE TABLE near PARTITION OF routed FOR VALUES IN (0);
      CREATE FOREIGN TABLE far PARTITION OF routed DEFAULT SERVER itself OPTIONS (table_name 'shard')`);
    await stall();
    for (const sql of ["INSERT INTO routed VALUES (0), (1)", "COPY routed FROM PROGRAM 'seq 0 1'"]) {
      const { pid, attempt } = await held(sql);
      await server.value(`SELECT pg_cancel_backend(${pid})`);
      assert.equal((await attempt.failed()).code, "57014");
      assert.equal(await server.value("SELECT count(*) FROM shard"), "0", sql);
    }
  });

  it("nothing is held that would not wait for a standby, and neither is COMMIT PREPARED", async () => {
    const client = await server.connect();
    await client.query("CREATE TEMP TABLE mine (n int)");
    await client.query(`BEGIN; ${insert("decided")}; PREPARE TRANSACTION 'decided'`);
    await stall();
    await client.query("BEGIN; TABLE t; SELECT txid_current(); INSERT INTO mine VALUES (1); COMMIT");
    await client.query("ALTER SYSTEM SET work_mem = '5MB'");
    await client.query("CHECKPOINT");
    await (await markerSession(server)).query(`SET LOCAL synchronous_commit = local; ${insert("agent")}`);
    await client.query(
      `SET LOCAL pg_replica.honor_synchronous_commit = on; SET LOCAL synchronous_commit = off; ${insert("relaxed")}`,
    );
    const notices: unknown[] = [];
    client.on("notice", (notice) => notices.push(notice));
    const attempt = new Attempt(client.query("COMMIT PREPARED 'decided'"));
    await waitsForStandby(server, backendPid(client));
    standby.thaw();
    await attempt.acknowledged();
    assert.deepEqual(notices, []);
  });

  it("leaving quorum mode ends the hold, and the wait of a terminated backend", async () => {
    const pid = await stall();
    await server.value(`SELECT pg_terminate_backend(${pid})`);
    await waiter.failed();
    const { attempt } = await held(insert("left"));
    await reconfigure(server, { "pg_replica.required_standbys": "0", synchronous_standby_names: "" });
    await attempt.acknowledged();
    await waitForExit(pid);
  });
});
