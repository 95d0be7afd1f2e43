/** The lease by the clocks: the holder counts whichever clock has gone furthest since the stamp. */
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { after, before, beforeEach, describe, it } from "node:test";
import { allClocks, ShiftedClocks } from "../../lab/clock-shim.js";
import { Server } from "./server.js";
import { eventually } from "./standby.js";

const fenced = { code: "25006" };

/** A process and everything that descends from it. */
function family(pid: number): number[] {
  const parents = readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) => {
      try {
        const stat = readFileSync(`/proc/${name}/stat`, "utf8");
        const parent = Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[1]);
        return [{ pid: Number(name), parent }];
      } catch {
        return [];
      }
    });
  const all = [pid];
  for (const ancestor of all) all.push(...parents.filter((one) => one.parent === ancestor).map((one) => one.pid));
  return all;
}

describe("clocks of the lease", () => {
  let server: Server;
  let clocks: ShiftedClocks;

  before(async () => {
    server = await Server.create();
    clocks = new ShiftedClocks(server.folder);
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
    it(`ends by ${clock} alone, and a renewal that counts from a later stamp brings it back`, async () => {
      clocks.move(59, clock);
      assert.ok((await remaining()) <= 1000, "what is left is what is left by the fastest clock");
      clocks.move(1, clock);
      assert.equal(await remaining(), 0);
      await assert.rejects(insert(), fenced);
      await server.renew("1.1", 60_000);
      assert.ok((await remaining()) > 1000);
      await insert();
    });

    it(`is not lengthened by ${clock} being set back while the others go on`, async () => {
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

  it("forgets the deadline of before once the wall clock was set back and the lease renewed", async () => {
    clocks.move(-3600, "realtime");
    await server.renew("1.1", 60_000);
    clocks.move(60, "realtime");
    assert.equal(await remaining(), 0, "60 s after the newer stamp, an hour before the older deadline");
    await assert.rejects(insert(), fenced);
  });

  /** Not only its commit. */
  const refusedAtStart = { ...fenced, message: /^cannot execute INSERT/ };

  it("refuses the next statement of a busy session, also when the wall clock was set back since its last one", async () => {
    const client = await server.connect();
    await client.query("BEGIN; INSERT INTO t VALUES (1)");
    clocks.move(-3600, "realtime");
    clocks.move(60, "boottime");
    await assert.rejects(client.query("INSERT INTO t VALUES (1)"), refusedAtStart);
    await client.end();
  });

  it("refuses a statement that comes a millisecond after the last one, when the lease has changed in between", async (t) => {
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

  it("refuses a statement inside of one that was received under the lease", async () => {
    const [holder, client] = [await server.connect(), await server.connect()];
    await holder.query("SELECT pg_advisory_lock(1)");
    const running = client.query("DO $$ BEGIN PERFORM pg_advisory_lock(1); INSERT INTO t VALUES (1); END $$");
    const refused = assert.rejects(running, refusedAtStart);
    const waits = "SELECT count(*) = 1 FROM pg_locks WHERE NOT granted";
    await eventually("it waits for the lock", async () => (await server.value(waits)) === true);
    clocks.move(60, ...allClocks);
    await holder.end();
    await refused;
    await client.end();
  });

  it("keeps the lease while no clock has reached its end", async () => {
    clocks.move(30, ...allClocks);
    await insert();
    clocks.move(-20, "realtime");
    await insert();
  });

  it("refuses what was under way when the whole server was frozen past its lease", async () => {
    const before = await server.value("SELECT count(*) FROM t");
    const client = await server.connect();
    await client.query("BEGIN");
    await client.query("INSERT INTO t VALUES (2)");
    const processes = family(server.postmasterPid());
    for (const pid of processes) process.kill(pid, "SIGSTOP");
    const commit = client.query("COMMIT").then(
      () => "acknowledged",
      () => "refused",
    );
    clocks.move(3600, ...allClocks);
    for (const pid of processes) process.kill(pid, "SIGCONT");
    assert.equal(await commit, "refused");
    await assert.rejects(insert(), fenced);
    await server.renew("1.1", 60_000);
    assert.equal(await server.value("SELECT count(*) FROM t"), before);
    await insert();
  });
});
