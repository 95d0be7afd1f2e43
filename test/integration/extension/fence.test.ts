// What a promoted server refuses without an open lease.
// @tier quick
// @postgres 13 14 installed 16 17 18 19
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import type pg from "pg";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

const readOnly = { code: "25006" };

async function show(client: pg.Client, name: string): Promise<unknown> {
  const result = await client.query({ text: `SHOW ${name}`, rowMode: "array" });
  return result.rows[0]?.[0];
}

describe("fence: a promoted server without a lease", () => {
  let server: FakeAgentServer;
  let client: pg.Client;

  before(async () => {
    server = await (await FakeAgentServer.create({ "pg_replica.lease_wait": "200ms" })).start();
    await server.makeWritable();
    await server.value("CREATE TABLE t (a int)");
    await server.value("CREATE SEQUENCE s");
    await server.value("INSERT INTO t VALUES (1)");
    await server.value("CREATE EXTENSION pg_replica");
    await server.value("SELECT pg_create_physical_replication_slot('kept')");
    await server.value("CREATE UNLOGGED TABLE unlogged (a int)");
    client = await server.connect();
    await client.query("CREATE TEMP TABLE mine (a int); CREATE TEMP SEQUENCE my_sequence");
    await server.ask({ type: "expire" });
  });
  after(() => server.destroy());

  for (const statement of [
    "INSERT INTO t VALUES (2)",
    "UPDATE t SET a = 3",
    "DELETE FROM t",
    "WITH x AS (INSERT INTO t VALUES (2) RETURNING a) SELECT * FROM x",
    "COPY t FROM PROGRAM 'echo 7'",
    "CREATE TABLE u (a int)",
    "CREATE TEMP TABLE u (a int)",
    "CREATE TABLE u AS SELECT 1",
    "CREATE DATABASE d",
    "CREATE ROLE r",
    "DROP TABLE t",
    "TRUNCATE t",
    "SELECT nextval('s')",
    "SELECT setval('s', 10)",
    "SELECT * FROM t FOR UPDATE",
    "EXPLAIN ANALYZE INSERT INTO t VALUES (2)",
    "DO $$ BEGIN INSERT INTO t VALUES (2); END $$",
    "DO $$ BEGIN PERFORM nextval('s'); END $$",
    "SELECT lo_create(0)",
    "SELECT txid_current()",
    "VACUUM FULL t",
    "VACUUM t",
    "ANALYZE t",
    "REINDEX TABLE t",
    "SELECT pg_notify('channel', '')",
    "SELECT pg_switch_wal()",
    "SELECT pg_create_restore_point('point')",
    "SELECT pg_logical_emit_message(false, 'prefix', 'text')",
    "SELECT pg_logical_emit_message(true, 'prefix', 'text')",
    "SELECT pg_create_physical_replication_slot('slot')",
    "SELECT pg_create_logical_replication_slot('slot', 'test_decoding')",
    "SELECT pg_copy_physical_replication_slot('kept', 'slot')",
    "DO $$ BEGIN PERFORM pg_switch_wal(); END $$",
    "NOTIFY channel",
    "COMMIT PREPARED 'none'",
    "ROLLBACK PREPARED 'none'",
    "BEGIN; SET TRANSACTION READ WRITE; INSERT INTO t VALUES (2); COMMIT",
    "SET default_transaction_read_only = off; INSERT INTO t VALUES (2)",
  ]) {
    it(`refuses: ${statement}`, async () => {
      await assert.rejects(client.query(statement), readOnly);
      await client.query("ROLLBACK");
    });
  }

  for (const statement of [
    "INSERT INTO mine VALUES (1); UPDATE mine SET a = 2; DELETE FROM mine",
    "COPY mine FROM PROGRAM 'echo 7'",
    "SELECT nextval('my_sequence')",
    "CHECKPOINT",
    "ALTER SYSTEM SET work_mem = '5MB'",
    "LISTEN channel",
  ]) {
    it(`allows a session-local or harmless statement: ${statement}`, async () => {
      await client.query(statement);
    });
  }

  it("refuses a transaction that writes to a temporary table and to another one", async () => {
    await assert.rejects(client.query("WITH x AS (INSERT INTO mine VALUES (1)) INSERT INTO t VALUES (1)"), readOnly);
    await assert.rejects(
      client.query("BEGIN; INSERT INTO mine VALUES (1); SELECT txid_current(); COPY t FROM PROGRAM 'echo 7'"),
      readOnly,
    );
    await client.query("ROLLBACK");
  });

  it("refuses a statement that writes to a temporary and an unlogged table, in either order", async () => {
    for (const [first, second] of [
      ["mine", "unlogged"],
      ["unlogged", "mine"],
    ]) {
      const statement = `WITH x AS (INSERT INTO ${first} VALUES (1)) INSERT INTO ${second} VALUES (1)`;
      await assert.rejects(client.query(statement), { ...readOnly, detail: /does not hold a valid primary lease/ });
    }
  });

  it("gives the reason in DETAIL and points to the primary in HINT", async () => {
    await assert.rejects(client.query("INSERT INTO t VALUES (2)"), {
      code: "25006",
      detail: /does not hold a valid primary lease/,
      hint: /primary/,
    });
  });

  it("allows reads", async () => {
    const { rows } = await client.query("SELECT a FROM t");
    assert.deepEqual(rows, [{ a: 1 }]);
  });

  it("makes new sessions report read-only, so that target_session_attrs=read-write skips the node", async () => {
    const fresh = await server.connect();
    assert.equal(await show(fresh, "default_transaction_read_only"), "on");
    assert.equal(await show(fresh, "transaction_read_only"), "on");
  });

  it("shows the expired lease, and the session as fenced", async () => {
    const { rows } = await client.query("SELECT * FROM pg_replica.lease()");
    assert.deepEqual(rows, [{ token: "1.1", remaining_ms: "0", open: false, fenced: true }]);
  });

  it("refuses writes after a renewal until the lease is opened, with a distinct DETAIL", async () => {
    await server.renew("1.1", 60_000);
    await assert.rejects(client.query("INSERT INTO t VALUES (2)"), {
      code: "25006",
      detail: /does not accept writes yet/,
    });
  });

  it("lets the marker session write before the lease is open, but no session with another key", async () => {
    const marker = await server.connect();
    await marker.query(`SET pg_replica.marker_key = '${await server.markerKey()}'`);
    await marker.query("INSERT INTO t VALUES (100)");
    const other = await server.connect();
    await other.query(`SET pg_replica.marker_key = '${"0".repeat(64)}'`);
    await assert.rejects(other.query("INSERT INTO t VALUES (101)"), readOnly);
  });

  it("lets sessions that began fenced write once the lease is open", async () => {
    const early = await server.connect();
    assert.equal(await show(early, "transaction_read_only"), "on");
    await server.ask({ type: "open", token: "1.1" });
    await early.query("INSERT INTO t VALUES (4)");
    assert.equal(await show(early, "transaction_read_only"), "off");
    assert.equal(await show(early, "default_transaction_read_only"), "off");
    await client.query("INSERT INTO t VALUES (5)");
  });

  it("refuses to commit a transaction during which the lease ended", async () => {
    const before = await server.value("SELECT count(*) FROM t");
    await client.query("BEGIN");
    await client.query("INSERT INTO t VALUES (6)");
    await server.ask({ type: "expire" });
    await assert.rejects(client.query("COMMIT"), readOnly);
    assert.equal(await server.value("SELECT count(*) FROM t"), before);
  });

  it("refuses PREPARE TRANSACTION and COMMIT PREPARED when the lease ended", async () => {
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "1.1" });
    await client.query("BEGIN; INSERT INTO t VALUES (7); PREPARE TRANSACTION 'p'");
    await client.query("BEGIN; INSERT INTO t VALUES (8)");
    await server.ask({ type: "expire" });
    await assert.rejects(client.query("PREPARE TRANSACTION 'q'"), readOnly);
    await assert.rejects(client.query("COMMIT PREPARED 'p'"), readOnly);
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "1.1" });
    await client.query("COMMIT PREPARED 'p'");
    await server.ask({ type: "expire" });
  });

  it("fences the marker session too when the lease ends", async () => {
    const marker = await server.connect();
    await marker.query(`SET pg_replica.marker_key = '${await server.markerKey()}'`);
    await assert.rejects(marker.query("INSERT INTO t VALUES (102)"), readOnly);
  });

  it("F16: stops writes by the clock alone, with the agent and the supervisor frozen", async () => {
    const agent = server.messages("started").at(-1)?.pid as number;
    const supervisor = Number(await server.value(`SELECT pg_read_file('/proc/${agent}/stat')`).then(parentOf));
    // Writes have to be seen on both sides of the freeze. A machine whose disk is slow needs a longer lease for that.
    let written = 0;
    for (let durationMs = 1500; written === 0; durationMs *= 2) {
      assert(durationMs <= 24_000, `no write got through in a lease of ${durationMs / 2} ms`);
      await server.renew("1.1", durationMs);
      await server.ask({ type: "open", token: "1.1" });
      process.kill(agent, "SIGSTOP");
      process.kill(supervisor, "SIGSTOP");
      try {
        await assert.rejects(async () => {
          for (;;) {
            await client.query("INSERT INTO t VALUES (9)");
            written++;
          }
        }, isFenced);
      } finally {
        process.kill(supervisor, "SIGCONT");
        process.kill(agent, "SIGCONT");
      }
    }
  });
});

/** Refused, or cut off between its commit and the answer, which is never given outside of a lease. */
function isFenced(error: Error & { readonly code?: string }): boolean {
  return error.code === readOnly.code || error.message === "Connection terminated unexpectedly";
}

function parentOf(stat: unknown): string {
  const text = String(stat);
  return text.slice(text.lastIndexOf(")") + 2).split(" ")[1] ?? "";
}

describe("fence: between a commit and its acknowledgment", () => {
  let server: FakeAgentServer;
  before(async () => {
    server = await (await FakeAgentServer.create({ "pg_replica.synchronous": "async" })).start();
    await server.makeWritable();
    await server.value("CREATE TABLE t (a int)");
    for (const name of ["p", "q"]) {
      const client = await server.connect();
      await client.query(`BEGIN; INSERT INTO t VALUES (0); PREPARE TRANSACTION '${name}'`);
    }
    // A synchronous standby that does not exist keeps a commit between its check and its answer.
    await server.value("ALTER SYSTEM SET synchronous_standby_names = 'nobody'");
    await server.value("SELECT pg_reload_conf()");
    await waitFor("synchronous_standby_names in force", () => server.log().includes("nobody"));
    // Commits wait only after the checkpointer has reloaded, which it does before its next checkpoint.
    await server.value("CHECKPOINT");
  });
  after(() => server.destroy());

  for (const statement of [
    "INSERT INTO t VALUES (1)",
    "BEGIN; INSERT INTO t VALUES (1); COMMIT; SELECT 1",
    "DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; END $$",
    "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'r'",
    "COMMIT PREPARED 'p'",
    "ROLLBACK PREPARED 'q'",
  ]) {
    it(`closes the connection without an acknowledgment if the lease ends: ${statement}`, async () => {
      await server.renew("1.1", 60_000);
      await server.ask({ type: "open", token: "1.1" });
      const client = await server.connect();
      const observer = await server.connect();
      const answer = client.query(statement).then(
        () => "acknowledged",
        (error: Error & { code?: string }) => error.code ?? "closed",
      );
      const waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
      await server.waitForTrue(`EXISTS (${waiting})`);
      await server.ask({ type: "expire" });
      await observer.query(`SELECT pg_cancel_backend(pid) FROM (${waiting}) AS w`);
      const complaints = (): number => (server.log().match(/the lease expired during a commit/g) ?? []).length;
      assert.equal(await answer, "closed");
      // Written after the connection was closed.
      await waitFor("the reason in the server log", () => complaints() > 0);
    });
  }
});

describe("fence: disabled", () => {
  it("enabled = off leaves plain PostgreSQL: no fence, no worker, no forced settings", async () => {
    const server = await (
      await FakeAgentServer.create({ "pg_replica.enabled": "off", "pg_replica.node_id": null })
    ).start();
    try {
      await server.value("CREATE TABLE t (a int)");
      assert.equal(await server.value("SHOW restart_after_crash"), "on");
      assert.equal(await server.value("SHOW wal_log_hints"), "off");
      assert.equal(server.has("standby.signal"), false);
      assert.deepEqual(server.messages(), []);
      await server.value("CREATE EXTENSION pg_replica");
      assert.equal(await server.value("SELECT fenced FROM pg_replica.lease()"), false);
      await assert.rejects(server.value("SELECT * FROM pg_replica.status()"), { code: "55000" });
    } finally {
      await server.destroy();
    }
  });
});
