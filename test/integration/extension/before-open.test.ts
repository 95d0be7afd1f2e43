// What may happen between the end of recovery and the opening: repairs run, and background workers wait.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { after, before, beforeEach, describe, it } from "node:test";
import { fileURLToPath } from "node:url";
import { pgConfig } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { ShiftedClocks } from "../../lab/clock-shim.js";
import { FakeAgentServer } from "./server.js";
import { Attempt, backendPid, createPair, insert, row, type Standby, waitsForStandby } from "./standby.js";

const readOnly = { code: "25006" };

describe("repairs in quorum mode", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  let index = 1;
  const token = () => `1.${index}`;
  const grant = async () => {
    index++;
    await server.ask({ type: "token", token: token() });
    await server.renew(token(), 600_000);
  };

  before(async () => {
    ({ server, standby } = await createPair());
    await server.value("CREATE ROLE app LOGIN");
    const client = await server.connect();
    for (const name of ["kept", "confirmed", "canceled", "expired"]) {
      await client.query(`BEGIN; ${insert(name)}; PREPARE TRANSACTION '${name}'`);
    }
    await standby.freeze();
  });
  beforeEach(async () => {
    await grant();
    await server.say({ type: "repair" });
    await server.ask({ type: "stamp" });
  });
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  /** Starts the statement and returns when its session waits, without an xmin, for the opening. */
  async function finishLocally(sql: string): Promise<{ attempt: Attempt; pid: number }> {
    const client = await server.connect();
    const pid = await backendPid(client);
    const attempt = new Attempt(client.query(sql));
    const waits = `SELECT wait_event = 'Extension' AND backend_xmin IS NULL FROM pg_stat_activity WHERE pid = ${pid}`;
    await waitFor("the session to wait for the opening", async () => (await server.value(waits)) === true);
    return { attempt, pid };
  }

  it("admits a superuser's plain VACUUM and no other writes", async () => {
    await server.value("VACUUM (FREEZE, ANALYZE false) t");
    for (const sql of [insert("x"), "VACUUM FULL t", "VACUUM ANALYZE t", "ANALYZE t", "DROP TABLE t", "NOTIFY x"]) {
      await assert.rejects(server.value(sql), readOnly, sql);
    }
    const app = await server.connect({ user: "app" });
    await assert.rejects(app.query("ROLLBACK PREPARED 'kept'"), { ...readOnly, hint: /A superuser can run/ });
  });

  it("refuses repairs under the next token, and without a lease", async () => {
    await grant();
    await assert.rejects(server.value("ROLLBACK PREPARED 'kept'"), readOnly);
    await server.ask({ type: "expire" });
    await server.say({ type: "repair" });
    await server.ask({ type: "stamp" });
    await assert.rejects(server.value("ROLLBACK PREPARED 'kept'"), readOnly);
    await assert.rejects(server.value("VACUUM t"), readOnly);
  });

  it("closes the connection if the wait is canceled", async () => {
    const { attempt, pid } = await finishLocally("ROLLBACK PREPARED 'canceled'");
    await server.value(`SELECT pg_cancel_backend(${pid})`);
    assert.match((await attempt.failed()).message, /Connection terminated/);
  });

  it("closes the connection if the lease ends", async () => {
    const { attempt } = await finishLocally("ROLLBACK PREPARED 'expired'");
    await server.ask({ type: "expire" });
    assert.match((await attempt.failed()).message, /Connection terminated/);
  });

  it("acknowledges only when the node is open and a standby has confirmed", async () => {
    const { attempt, pid } = await finishLocally("COMMIT PREPARED 'confirmed'");
    assert.equal(await server.value(row("confirmed")), true);
    await server.ask({ type: "open", token: token() });
    await waitsForStandby(server, pid);
    standby.thaw();
    await attempt.acknowledged();
  });
});

describe("another extension's background worker", () => {
  let server: FakeAgentServer;
  let clocks: ShiftedClocks;

  before(async () => {
    server = await FakeAgentServer.create({ shared_preload_libraries: "pg_replica, startup-worker" });
    clocks = new ShiftedClocks(server.directory);
    const source = fileURLToPath(new URL("../../../../test/integration/extension/startup-worker.c", import.meta.url));
    const flags = ["-shared", "-fPIC", "-D_GNU_SOURCE", "-Wall", "-Werror", `-I${pgConfig("--includedir-server")}`];
    execFileSync("cc", [...flags, "-o", join(server.directory, "startup-worker.so"), source]);
    server.configure({ dynamic_library_path: `$libdir:${server.directory}` });
  });
  after(() => server.destroy());

  const worker = "FROM pg_stat_activity WHERE backend_type = 'startup worker'";
  async function promoteUntilWorkerWaits(): Promise<void> {
    const agents = server.messages("serving").length;
    await (await server.start([], clocks.environment)).promote();
    await waitFor("the agent to listen", async () => server.messages("serving").length > agents);
    await waitFor(
      "the worker to wait for the opening",
      async () => (await server.value(`SELECT wait_event ${worker}`)) === "Extension",
    );
  }

  it("waits without an xmin or relation locks, and does not block a shutdown", async () => {
    await promoteUntilWorkerWaits();
    assert.equal(await server.value(`SELECT backend_xmin ${worker}`), null);
    const locks = `SELECT count(*) FROM pg_locks WHERE locktype = 'relation' AND pid = (SELECT pid ${worker})`;
    assert.equal(await server.value(locks), "0");
    await server.stop();
    assert.match(server.log(), /"startup worker" because the server is shutting down/);
  });

  it("writes once the node is open", async () => {
    await promoteUntilWorkerWaits();
    await server.ask({ type: "token", token: "1.1" });
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "1.1" });
    await waitFor(
      "the worker's table",
      async () => (await server.value("SELECT to_regclass('written_by_worker')")) !== null,
    );
  });

  it("outlasts a lapse of any length and a change of token, and does not block a shutdown meanwhile", async () => {
    const waits = () => server.waitForTrue(`(SELECT wait_event_type = 'Extension' ${worker})`);
    const rows = "(SELECT count(*) FROM written_by_worker)";
    for (const token of ["1.1", "1.2"]) {
      clocks.move(3600, "boottime");
      await waits();
      const before = await server.value(rows);
      await server.ask({ type: "token", token });
      await server.renew(token, 60_000);
      await server.ask({ type: "open", token });
      await server.waitForTrue(`${rows} > ${before} + 1`);
    }
    clocks.move(3600, "boottime");
    await waits();
    await server.stop();
  });

  it("keeps its locks past lease_wait only until a reader needs them", async () => {
    const open = async (token: string) => {
      await server.ask({ type: "token", token });
      await server.renew(token, 60_000);
      await server.ask({ type: "open", token });
    };
    await promoteUntilWorkerWaits();
    await open("1.3");
    const gate = await server.connect();
    await gate.query(`SELECT pg_advisory_lock(1); CREATE TABLE report ();
      CREATE FUNCTION refresh() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN LOCK report; PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
      CREATE TRIGGER refresh AFTER INSERT ON written_by_worker EXECUTE FUNCTION refresh()`);
    await server.waitForTrue(`(SELECT wait_event = 'advisory' ${worker})`);
    clocks.move(3600, "boottime");
    await gate.query("SELECT pg_advisory_unlock(1)");
    await server.waitForTrue(`(SELECT wait_event_type = 'Extension' ${worker})`);

    const rows = await server.value("SELECT count(*) FROM written_by_worker");
    assert.equal(await server.value(`SELECT count(*) ${worker}`), "1");
    assert.equal(await server.value("SELECT count(*) FROM report"), "0");
    await server.waitForTrue(`(SELECT count(*) = 0 ${worker})`);
    assert.equal(await server.value("SELECT count(*) FROM written_by_worker"), rows);
  });
});
