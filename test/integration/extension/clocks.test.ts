// The lease expires by whichever clock has advanced most since the stamp.
import assert from "node:assert/strict";
import { after, before, beforeEach, describe, it } from "node:test";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { allClocks, ShiftedClocks } from "../../lab/clock-shim.js";
import { signal } from "../../signal.js";
import { FakeAgentServer } from "./server.js";

const fenced = { code: "25006" };

/** A process and everything that descends from it. */
function family(pid: number): number[] {
  return [pid, ...childPids(pid).flatMap(family)];
}

describe("lease clocks", () => {
  let server: FakeAgentServer;
  let clocks: ShiftedClocks;

  before(async () => {
    server = await FakeAgentServer.create({ "pg_replica.lease_wait": "0" });
    clocks = new ShiftedClocks(server.directory);
    await server.start([], clocks.environment);
    await server.makeWritable();
    await server.value("CREATE TABLE t (a int)");
    await server.value("CREATE EXTENSION pg_replica");
  });
  after(() => server.destroy());

  /** A lease of a minute from now on, whatever the clocks went through before. */
  beforeEach(async () => {
    await server.ask({ type: "expire" });
    await server.renew("1.1", 60_000);
    await server.ask({ type: "open", token: "1.1" });
  });

  const insert = () => server.value("INSERT INTO t VALUES (1)");
  const remaining = async () => Number(await server.value("SELECT remaining_ms FROM pg_replica.lease()"));

  for (const clock of allClocks) {
    it(`expires by ${clock} alone, and is restored by a renewal with a later stamp`, async () => {
      clocks.move(59, clock);
      assert.ok((await remaining()) <= 1000, "what is left is what is left by the fastest clock");
      clocks.move(1, clock);
      assert.equal(await remaining(), 0);
      await assert.rejects(insert(), fenced);
      await server.renew("1.1", 60_000);
      assert.ok((await remaining()) > 1000);
      await insert();
    });

    it(`is not extended by setting ${clock} back`, async () => {
      clocks.move(-3600, clock);
      assert.ok((await remaining()) <= 60_000);
      await insert();
      clocks.move(60, ...allClocks.filter((other) => other !== clock));
      await assert.rejects(insert(), fenced);
    });

    it(`counts from the stamp, not from the confirmation, when ${clock} jumps between them`, async () => {
      await server.ask({ type: "expire" });
      const { boottimeNs } = await server.ask({ type: "stamp" });
      clocks.move(60, clock);
      const late = await server.ask({ type: "renew", token: "1.1", stampNs: boottimeNs, durationMs: 60_000 });
      assert.equal(late.remainingMs, 0);
      await assert.rejects(insert(), fenced);
    });
  }

  it("discards the old deadline when renewed after the wall clock was set back", async () => {
    clocks.move(-3600, "realtime");
    await server.renew("1.1", 60_000);
    clocks.move(60, "realtime");
    assert.equal(await remaining(), 0, "60 s after the newer stamp, an hour before the older deadline");
    await assert.rejects(insert(), fenced);
  });

  /** Not only its commit. */
  const refusedAtStart = { ...fenced, message: /^cannot execute INSERT/ };

  it("refuses a busy session's next statement even if the wall clock was set back", async () => {
    const client = await server.connect();
    await client.query("BEGIN; INSERT INTO t VALUES (1)");
    clocks.move(-3600, "realtime");
    clocks.move(60, "boottime");
    await assert.rejects(client.query("INSERT INTO t VALUES (1)"), refusedAtStart);
    await client.end();
  });

  it("notices a lease change between two statements a millisecond apart", async (t) => {
    t.after(() => clocks.pinServerTime(0));
    const client = await server.connect();
    const nowMs = Date.now();
    clocks.pinServerTime(nowMs);
    await client.query("INSERT INTO t VALUES (1)");
    // Another word that is open, too, and whose deadline has passed.
    await server.renew("1.1", 61_000);
    clocks.move(120, "boottime");
    clocks.pinServerTime(nowMs + 1);
    await assert.rejects(client.query("INSERT INTO t VALUES (1)"), refusedAtStart);
    await client.end();
  });

  it("refuses a nested statement if the lease expired after the outer one began", async () => {
    const [holder, client] = [await server.connect(), await server.connect()];
    await holder.query("SELECT pg_advisory_lock(1)");
    const running = client.query("DO $$ BEGIN PERFORM pg_advisory_lock(1); INSERT INTO t VALUES (1); END $$");
    const refused = assert.rejects(running, refusedAtStart);
    const waits = "SELECT count(*) = 1 FROM pg_locks WHERE NOT granted";
    await waitFor("the statement to wait for the lock", async () => (await server.value(waits)) === true);
    clocks.move(60, ...allClocks);
    await holder.end();
    await refused;
    await client.end();
  });

  it("stays valid until some clock reaches the deadline", async () => {
    clocks.move(30, ...allClocks);
    await insert();
    clocks.move(-20, "realtime");
    await insert();
  });

  it("refuses an open transaction's commit after the whole server was frozen past the deadline", async () => {
    const before = await server.value("SELECT count(*) FROM t");
    const client = await server.connect();
    await client.query("BEGIN");
    await client.query("INSERT INTO t VALUES (2)");
    const processes = family(server.postmasterPid());
    for (const pid of processes) signal(pid, "SIGSTOP");
    const commit = client.query("COMMIT").then(
      () => "acknowledged",
      () => "refused",
    );
    clocks.move(3600, ...allClocks);
    for (const pid of processes) signal(pid, "SIGCONT");
    assert.equal(await commit, "refused");
    await assert.rejects(insert(), fenced);
    await server.renew("1.1", 60_000);
    assert.equal(await server.value("SELECT count(*) FROM t"), before);
    await insert();
  });
});
