// A session that began on a writable primary depends on that primary's lease. Tests invariant read-needs-lease.
// @postgres 13 19
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type pg from "pg";
import { serversIn, titleOf } from "../../../src/postgres/os/processes.js";
import { major, tryTool } from "../../harness/installation.js";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ShiftedClocks } from "../../lab/clock-shim.js";
import { backendPid, FaultPoints, withFaultPoints } from "./fault-points.js";
import { RawClient } from "./raw-client.js";
import { agentPid, FakeAgentServer, waitForMessage, workerOf } from "./server.js";
import { Attempt, freeze, insert, quorum, reconfigure, row, Standby, waitsForStandby } from "./standby.js";

const leaseSeconds = 100;
/** A fifth of the fake agent's failover timeout. */
const sweepSeconds = 120;
const waitEvent = major >= 17 ? "PgReplicaLease" : "Extension";
const PG_GET_USERBYID = 1642;

let server: FakeAgentServer;
let clocks: ShiftedClocks;
/** A superuser on the Unix socket, which is exempt. */
let operator: pg.Client;

const renew = () => server.renew("1.1", leaseSeconds * 1000);
const expire = () => server.ask({ type: "expire" });
const application = (more: pg.ClientConfig = {}) => server.connect({ user: "app", ...more });

/** The wait is limited by another clock, so it does not run out on a slow machine. */
async function lapse(): Promise<void> {
  // A statement reuses a check for 10 ms, because a real lease does not end so suddenly.
  await sleep(20);
  clocks.move(leaseSeconds, "monotonic");
}

async function open(): Promise<void> {
  await renew();
  await server.ask({ type: "open", token: "1.1" });
}

/** Each request makes the supervisor look at the lease, the last one after its sweep is due. */
async function fenceAndSweep(): Promise<void> {
  await expire();
  await server.ask({ type: "stamp" });
  clocks.move(sweepSeconds + 1, "boottime");
  await server.ask({ type: "stamp" });
}

async function waitsFor(event: string, pid: number): Promise<void> {
  const sql = "SELECT FROM pg_stat_get_activity($1) WHERE wait_event = $2";
  await waitForMessage(
    `process ${pid} to wait for ${event}`,
    async () => (await operator.query(sql, [pid, event])).rowCount !== 0,
  );
}

const waitForExit = (pid: number) => waitFor(`process ${pid} to exit`, () => !processIsAlive(pid));

interface Way {
  /** Runs under the lease. */
  readonly prepare?: (client: RawClient) => void;
  readonly ask: (client: RawClient) => void;
  /** The type of the message that completes the answer. */
  readonly answer: string;
}

const statement = (sql: string, prepare?: string, answer = "C"): Way => ({
  ...(prepare && { prepare: (client: RawClient) => client.query(prepare) }),
  ask: (client) => client.query(sql),
  answer,
});

const ways: Readonly<Record<string, Way>> = {
  "a query": statement("TABLE t"),
  "a query in a transaction": statement("TABLE t", "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t"),
  "a prepared statement": statement("EXECUTE p", "PREPARE p AS TABLE t"),
  "the extended protocol": { ask: (client) => client.send(["TABLE t"]), answer: "C" },
  "a suspended portal": {
    prepare: (client) => {
      client.query("BEGIN");
      client.fetchRow("SELECT generate_series(1, 5)");
    },
    ask: (client) => client.fetchRow(),
    answer: "s",
  },
  "a cursor": statement("FETCH c", "BEGIN; DECLARE c CURSOR FOR TABLE t"),
  "a held cursor": statement("FETCH c", "DECLARE c CURSOR WITH HOLD FOR TABLE t"),
  COPY: statement("COPY t TO STDOUT"),
  "a DO block": statement("DO $$ BEGIN ASSERT EXISTS (TABLE t); END $$"),
  "a function call message": { ask: (client) => client.callFunction(PG_GET_USERBYID, 10), answer: "V" },
  "an advisory lock": statement("SELECT pg_try_advisory_lock(1)"),
  "an error about a missing table": statement("TABLE created_by_the_successor", undefined, "E"),
};

/** Lets the lease lapse, and returns a client whose request waits. */
async function waitingIn({ prepare, ask, answer }: Way): Promise<RawClient> {
  const client = await RawClient.connect(server, "app");
  prepare?.(client);
  await client.waitForType(answer === "s" ? "sZ" : "Z");
  await lapse();
  ask(client);
  await waitsFor(waitEvent, client.pid);
  assert.equal(client.received, "");
  return client;
}

describe("sessions that depend on the lease", () => {
  before(async () => {
    server = await FakeAgentServer.create({ listen_addresses: "127.0.0.1", autovacuum: "off", ...withFaultPoints() });
    clocks = new ShiftedClocks(server.directory);
    await server.start([], clocks.environment);
    await server.makeWritable();
    operator = await server.connect();
    await operator.query(`CREATE ROLE app LOGIN; CREATE ROLE exporter LOGIN IN ROLE pg_monitor;
      CREATE ROLE creator LOGIN NOINHERIT IN ROLE exporter;
      CREATE TABLE t (way text); GRANT ALL ON t TO app, exporter; CREATE VIEW v AS TABLE t; GRANT ALL ON v TO exporter;
      ${insert("first")}`);
  });
  beforeEach(async () => {
    await expire();
    await open();
  });
  after(() => server.destroy());

  for (const mode of ["async", "quorum"]) {
    describe(`in ${mode} mode, on a fenced server`, () => {
      before(() => reconfigure(server, { "pg_replica.synchronous": mode }));

      it("an idle session ends and its advisory lock goes, while a new session can read", async () => {
        const holder = await RawClient.connect(server, "app");
        holder.query("SELECT pg_advisory_lock(2)");
        assert.equal(await holder.outcome(), "done");
        await expire();
        const arrived = await application();
        await fenceAndSweep();
        await holder.waitForClose();
        assert.equal(holder.errorCode, "57P01");
        await waitForExit(holder.pid);
        assert.deepEqual((await arrived.query("SELECT pg_try_advisory_xact_lock(2) AS got")).rows, [{ got: true }]);
      });

      it("a session that began there depends on the lease once the server has opened", async () => {
        await expire();
        const client = await application();
        await open();
        await client.query("TABLE t");
        await fenceAndSweep();
        await waitForExit(backendPid(client));
      });

      it("a write is rejected with 25006", async () => {
        const client = await application();
        await expire();
        await assert.rejects(client.query(insert("fenced")), { code: "25006" });
      });

      it("a member of pg_monitor is exempt only until it uses an application's data", async () => {
        const uses = ["TABLE t", "TABLE v", "COPY t TO STDOUT", "SELECT pg_try_advisory_lock(3)", "LISTEN news"];
        const connect = () => RawClient.connect(server, "exporter");
        const early = await Promise.all(uses.map(connect));
        const late = await Promise.all(uses.map(connect));
        const tool = await server.connect({ user: "exporter" });
        const monitor = () => tool.query("SELECT FROM pg_stat_activity, pg_stat_user_tables, pg_locks");
        for (const [at, client] of early.entries()) {
          client.query(uses[at] ?? "");
          assert.equal(await client.outcome(), "done");
        }
        await monitor();
        await lapse();
        await monitor();
        await fenceAndSweep();
        for (const client of early) await client.waitForClose();
        for (const [at, client] of late.entries()) {
          client.query(uses[at] ?? "");
          await client.waitForClose();
          assert.doesNotMatch(client.received, /[CDd]/);
        }
        await monitor();
        assert.notEqual((await (await server.connect({ user: "exporter" })).query("TABLE t")).rowCount, 0);
      });

      it("the exempt sessions read during a lapse and outlast the sweep", async () => {
        const host = "127.0.0.1";
        const exempt = await Promise.all([
          server.connect({ host, application_name: "psql" }),
          server.connect({ host, user: "exporter" }),
          application({ host, application_name: "pg_dump" }),
          application({ host, application_name: "pg_replica pooler" }),
          server.walsender("postgres", "", "database"),
        ]);
        const others = await Promise.all([
          server.connect({ host }),
          application({ host, application_name: "psql" }),
          server.connect({ host, user: "creator" }),
        ]);
        await lapse();
        for (const client of exempt) await client.query("SELECT 1");
        const dump = await tryTool("pg_dump", [
          "-h",
          server.directory,
          "-p",
          `${server.port}`,
          "-U",
          "app",
          "postgres",
        ]);
        assert.match(dump.stdout, /^first$/m);
        await fenceAndSweep();
        for (const client of others) await waitForExit(backendPid(client));
        for (const client of exempt) await client.query("SELECT 1");
      });
    });
  }

  describe("the sweep", () => {
    it("ends a session whose client has stopped reading a large result", async () => {
      const rows = "SELECT repeat('x', 1000) FROM generate_series(1, 100000)";
      const clients = [await application(), await application()];
      for (const [i, sql] of [rows, `COPY (${rows}) TO STDOUT`].entries()) {
        const client = clients[i] ?? assert.fail();
        client.connection.stream.pause();
        client.query(sql).catch(() => {});
        await waitsFor("ClientWrite", backendPid(client));
      }
      await fenceAndSweep();
      for (const client of clients) await waitForExit(backendPid(client));
      for (const client of clients) client.connection.stream.destroy();
    });

    it("does not signal the PID of a session that has ended, which another process may have by now", async () => {
      const [client, remaining] = [await application(), await application()];
      const postmaster = Number.parseInt(server.read("postmaster.pid"), 10);
      const from = server.log().length;
      // A frozen postmaster does not reap the backend. The PID thus stays in use, and the sweep would count its signal.
      await freeze(postmaster);
      try {
        await client.end();
        await waitForExit(backendPid(client));
        await fenceAndSweep();
        await waitForExit(backendPid(remaining));
      } finally {
        process.kill(postmaster, "SIGCONT");
      }
      await server.waitForLog(/terminating \d+ sessions/, from);
      assert.match(server.log().slice(from), /terminating 1 sessions/);
    });
  });

  describe("in async mode, during a lapse", () => {
    before(() => reconfigure(server, { "pg_replica.synchronous": "async" }));

    it("a read does not wait", async () => {
      const client = await application();
      await lapse();
      assert.equal((await client.query("TABLE t")).rowCount, 1);
    });
  });

  describe("in quorum mode, during a lapse", () => {
    before(() => reconfigure(server, { "pg_replica.synchronous": "quorum" }));

    for (const [name, way] of Object.entries(ways)) {
      it(`${name} is answered after a renewal, and never on a fenced server`, async () => {
        const renewed = await waitingIn(way);
        await renew();
        await renewed.waitForType(`${way.answer}Z`);
        renewed.end();

        const fenced = await waitingIn(way);
        await expire();
        await fenced.waitForClose();
        assert.match(`${fenced.received} ${fenced.errorCode}`, /^( undefined|[12]*E 57P01)$/);
      });
    }

    it("a lock that is granted to an earlier statement is not reported", async () => {
      const [holder, waiter] = [await application(), await application()];
      await holder.query("SELECT pg_advisory_lock(3)");
      const attempt = new Attempt(waiter.query("SELECT pg_advisory_lock(3)"));
      await waitsFor("advisory", backendPid(waiter));
      await lapse();
      await holder.end();
      await waitsFor(waitEvent, backendPid(waiter));
      await expire();
      assert.match((await attempt.failed()).message, /terminated unexpectedly/);
    });

    it("a notification is delivered only after the renewal", async () => {
      const listener = await RawClient.connect(server, "app");
      listener.query("LISTEN ship");
      await listener.outcome();
      await freeze(listener.pid);
      await operator.query("NOTIFY ship");
      await lapse();
      process.kill(listener.pid, "SIGCONT");
      await waitsFor(waitEvent, listener.pid);
      assert.equal(listener.received, "CZ");
      await renew();
      await listener.waitForType("A");
    });

    it("a cancel and statement_timeout end the wait, and the transaction can roll back", async () => {
      const client = await application();
      await lapse();
      await client.query("BEGIN");
      const attempt = new Attempt(client.query("TABLE t"));
      await waitsFor(waitEvent, backendPid(client));
      await operator.query("SELECT pg_cancel_backend($1)", [backendPid(client)]);
      assert.equal((await attempt.failed()).code, "57014");
      await client.query("ROLLBACK; START TRANSACTION; COMMIT");
      await renew();
      await client.query("SET statement_timeout = 200");
      await lapse();
      await assert.rejects(client.query("TABLE t"), { code: "57014", message: /statement timeout/ });
    });

    it("a waiting read ends its session after lease_wait, even if the supervisor is frozen", async () => {
      const client = await waitingIn(statement("TABLE t"));
      const supervisor = workerOf(agentPid(server));
      await freeze(supervisor);
      clocks.move(leaseSeconds + 10, "boottime");
      await client.waitForClose().finally(() => process.kill(supervisor, "SIGCONT"));
      assert.deepEqual([client.received, client.errorCode], ["E", "57P01"]);
    });

    it("a login that has waited in vain cannot read, because a proxy took this server for the primary", async () => {
      await lapse();
      const arrival = application({ host: "127.0.0.1" });
      await waitFor("the client to be held", () =>
        serversIn(server.pgdata).some((pid) => /waiting for the lease/.test(titleOf(pid))),
      );
      await expire();
      await assert.rejects((await arrival).query("TABLE t"), { code: "57P01", message: /lost the primary lease/ });
    });
  });

  describe("a commit that the fence cuts short", () => {
    let standby: Standby;
    before(async () => {
      await open();
      standby = await Standby.of(server, "b");
      await reconfigure(server, quorum);
      // Commits wait for standbys only after the checkpointer has reloaded, which it does before its next checkpoint.
      await operator.query("CHECKPOINT");
    });
    afterEach(() => standby.thaw());
    after(() => standby.destroy());

    const commits: Readonly<Record<string, (name: string) => readonly [prepare: string, commit: string]>> = {
      COMMIT: (name) => [`BEGIN; ${insert(name)}; NOTIFY ship`, "COMMIT"],
      "COMMIT PREPARED": (name) => [`BEGIN; ${insert(name)}; PREPARE TRANSACTION 'p'`, "COMMIT PREPARED 'p'"],
    };
    for (const [name, statements] of Object.entries(commits)) {
      it(`${name} is hidden from old sessions, and from new ones until the standby has it`, async () => {
        const [prepare, commit] = statements(name);
        const writer = await application();
        const listener = await RawClient.connect(server, "app");
        listener.query("LISTEN ship");
        await listener.outcome();
        await writer.query(prepare);
        await standby.freeze();
        const attempt = new Attempt(writer.query(commit));
        await waitsForStandby(server, backendPid(writer));
        // The listener sleeps through the sweep and the renewal.
        await freeze(listener.pid);
        listener.query(row(name));
        await fenceAndSweep();
        await attempt.failed();
        await waitForExit(backendPid(writer));
        assert.equal(await server.value(row(name)), true, "PostgreSQL has made the commit visible");
        await open();
        process.kill(listener.pid, "SIGCONT");
        await listener.waitForClose();
        assert.deepEqual([listener.received, listener.errorCode], ["E", "57P01"]);

        const reader = await application();
        const reading = reader.query({ text: row(name), rowMode: "array" });
        await waitsFor("SyncRep", backendPid(reader));
        standby.thaw();
        assert.deepEqual((await reading).rows, [[true]]);
      });
    }

    it("is hidden from new sessions although the sweep came before its record", async () => {
      const writer = await application();
      const pid = backendPid(writer);
      const points = new FaultPoints(server, operator);
      await standby.freeze();
      points.arm("after_check", pid);
      const attempt = new Attempt(writer.query(insert("late")));
      assert.equal(await points.reached("after_check", pid, attempt.ended), true);
      await fenceAndSweep();
      await open();
      const reader = await application();
      points.release("after_check", pid);
      await attempt.failed();
      await waitForExit(pid);
      assert.equal(await server.value(row("late")), true, "PostgreSQL has made the commit visible");
      const reading = reader.query({ text: row("late"), rowMode: "array" });
      await waitsFor("SyncRep", backendPid(reader));
      standby.thaw();
      assert.deepEqual((await reading).rows, [[true]]);
    });

    it("is not confused with one that an administrator terminates, which delays no read and ends with the sweep", async () => {
      const [writer, reader] = [await application(), await application()];
      await standby.freeze();
      const attempt = new Attempt(writer.query(insert("terminated")));
      await waitsForStandby(server, backendPid(writer));
      await operator.query("SELECT pg_terminate_backend($1)", [backendPid(writer)]);
      await attempt.failed();
      assert.deepEqual((await reader.query({ text: row("terminated"), rowMode: "array" })).rows, [[false]]);
      await fenceAndSweep();
      await waitForExit(backendPid(writer));
    });
  });
});
