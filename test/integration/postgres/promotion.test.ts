// Promotion, timeline selection, and the shutdown that precedes a switchover.
// @tier quick
// @postgres 13 installed 18 19
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { compareLsn } from "../../../src/control/values/lsn.js";
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import { stopServer, waitForShutdownCheckpoint } from "../../../src/postgres/server/postmaster.js";
import { filesToArchive } from "../../../src/postgres/wal/archive-status.js";
import { findWalEnd } from "../../../src/postgres/wal/wal-end.js";
import { own } from "../../harness/installation.js";
import { unpadded } from "../../harness/positions.js";
import { waitFor } from "../../harness/wait.js";
import { type ControlledServer, caughtUp, ServerGroup } from "./servers.js";

const member = (dsn: string, id: number) => ({
  token: { term: 1, index: id },
  dsn,
  applicationName: `pg_replica_${id}`,
  slotName: memberSlotName(id, { term: 1, index: id }),
});
const request = { waitLsn: null, waitMs: 0, deadlineMs: 10_000 };

describe("promotion after the primary fails", () => {
  const cluster = new ServerGroup();
  let primary: ControlledServer;
  let next: ControlledServer;
  let third: ControlledServer;
  before(async () => {
    primary = await cluster.primary();
    await primary.query("CREATE TABLE t (i int)");
    next = await cluster.standbyNode("next", primary);
    third = await cluster.standbyNode("third", primary, ["archive_mode=always"]);
  });
  after(() => cluster.close());

  it("promotes, reports the timeline and switch point, and the other standby follows through a retained slot", async () => {
    const [nextLocal, thirdLocal] = [next.local(), third.local()];
    await nextLocal.maintainSlots({ token: { term: 1, index: 3 }, members: [{ id: 3, confirmedLsn: null }] });
    await primary.query("INSERT INTO t SELECT generate_series(1, 100)");
    await caughtUp(primary, next);
    await caughtUp(primary, third);
    await primary.killAll();
    // No pledge before: the race of the receiver's death with the request.
    // Nor did it hear of the primaries that were promoted while it was away: the number is above theirs.
    const promotion = await nextLocal.promote(10_000, 1, 3);
    assert.equal(promotion.timeline, 4);
    assert.deepEqual(await nextLocal.promote(10_000), promotion, "asking again changes nothing");
    assert.equal(
      existsSync(join(next.pgdata, "standby.signal")),
      true,
      "the next start is a standby's, whoever makes it",
    );
    const seen = await nextLocal.observe();
    assert.equal(seen.inRecovery, false);
    assert.equal(seen.timeline, 4, "before any checkpoint");
    assert.ok(seen.writeLsn !== null && seen.flushLsn !== null);

    const pledged = await thirdLocal.pledge(request);
    assert.equal(pledged.timeline, 1);
    assert.equal(await next.text(`SELECT '${pledged.lsn}'::pg_lsn <= '${promotion.forkLsn}'`), "true");
    await next.open();
    await next.query("INSERT INTO t VALUES (101)");
    await thirdLocal.follow(member(next.dsn, 3));
    await waitFor("the row from the new timeline", async () => (await third.text("SELECT count(*) FROM t")) === "101");
    const observed = await thirdLocal.observe();
    assert.equal(observed.timeline, 4, "the timeline that is replayed");
    assert.equal(observed.receiver?.status, "streaming");
    assert.match(observed.primaryConninfo ?? "", /pg_replica_3/);
    const histories = filesToArchive(third.pgdata).filter((name) => name.endsWith(".history"));
    assert.deepEqual(
      histories,
      ["00000004.history"],
      "the archive may have real ones of the numbers that were left out",
    );
    await waitFor("the primary to list the standby", async () =>
      (await nextLocal.observe()).standbys.some((s) => s.slotName === "pg_replica_3_1_3"),
    );
    assert.equal((await thirdLocal.pledge(request)).timeline, 4);
  });

  it("does not rewrite settings that are already in effect", async () => {
    const local = third.local();
    await local.follow(member(next.dsn, 3));
    await waitFor("the standby to stream", async () => (await local.observe()).receiver?.status === "streaming");
    const before = await third.text("SELECT modification FROM pg_stat_file('postgresql.auto.conf')");
    await local.follow(member(next.dsn, 3));
    assert.equal(await third.text("SELECT modification FROM pg_stat_file('postgresql.auto.conf')"), before);
  });

  let pledgedLsn = "";

  it("pledges although it has the history file of a timeline that it never reached", async () => {
    const { forkLsn } = await next.local().promote(10_000);
    const history = `1\t${forkLsn}\tno\n\n4\tF/0\tof a primary that ended before this standby had caught up with its fork\n`;
    writeFileSync(join(third.pgdata, "pg_wal", "00000005.history"), history, { mode: 0o644 });
    pledgedLsn = (await third.local().pledge(request)).lsn;
    await waitFor("the new target timeline", () => third.log().includes("target timeline is 5"));
  });

  it("sleeps until its deadline and then fails if the server cannot leave recovery", async () => {
    const startup = Number(await third.text("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"));
    process.kill(startup, "SIGSTOP");
    try {
      await assert.rejects(third.local().promote(200), { code: "PROMOTION_NOT_DONE" });
    } finally {
      process.kill(startup, "SIGCONT");
    }
  });

  it("reports the actual switch point and records it in the history file", async () => {
    assert.deepEqual(await third.local().promote(10_000, 4), { timeline: 6, forkLsn: pledgedLsn });
    const history = await third.text("SELECT pg_read_file('pg_wal/00000006.history')");
    assert.deepEqual(
      history.split("\n").flatMap((line) => (line === "" ? [] : [line.split("\t")[0]])),
      ["1", "4"],
    );
    assert.ok(history.split("\t").map(unpadded).join("\t").includes(`4\t${pledgedLsn}\t`), history);
  });
});

describe("promotion of a standby that replayed past the switch point of its target timeline", () => {
  const cluster = new ServerGroup();
  after(() => cluster.close());

  it("leaves that timeline out of the history, so that a standby with the same WAL can follow", async () => {
    const primary = await cluster.primary();
    await primary.query("SELECT pg_create_physical_replication_slot('pg_replica_2_1_2', true)");
    const next = await cluster.standbyNode("next", primary);
    const third = await cluster.standbyNode("third", primary);
    const [nextLocal, thirdLocal] = [next.local(), third.local()];
    await nextLocal.pledge(request);
    await primary.query("CREATE TABLE t (i int)");
    const abandoned = `1\t${await primary.text("SELECT pg_current_wal_lsn()")}\tabandoned\n`;
    writeFileSync(join(next.pgdata, "pg_wal", "00000002.history"), abandoned, { mode: 0o644 });
    await nextLocal.pledge(request);
    await waitFor("the new target timeline", () => next.log().includes("target timeline is 2"));

    await primary.query("INSERT INTO t VALUES (1)");
    await nextLocal.follow(member(primary.dsn, 2));
    await caughtUp(primary, third);
    await thirdLocal.pledge(request);
    await caughtUp(primary, next);
    await primary.killAll();
    const { lsn } = await nextLocal.pledge(request);
    await nextLocal.maintainSlots({ token: { term: 1, index: 3 }, members: [{ id: 3, confirmedLsn: null }] });
    assert.deepEqual(await nextLocal.promote(10_000, 1), { timeline: 3, forkLsn: lsn });

    await next.open();
    await next.query("INSERT INTO t VALUES (2)");
    await thirdLocal.follow(member(next.dsn, 3));
    await third.waitForTrue("(SELECT count(*) = 2 FROM t)");
  });
});

describe("shutdown for a switchover", () => {
  const cluster = new ServerGroup();
  after(() => cluster.close());

  it("reports the position at which a standby has replayed the shutdown checkpoint", async () => {
    const primary = await cluster.primaryNode();
    const standby = await cluster.standbyNode("standby", primary);
    await primary.local().checkpoint();
    await primary.query("CREATE TABLE t AS SELECT generate_series(1, 1000)");
    assert.equal(await stopServer(primary.pgdata, "fast"), true);
    const lsn = await waitForShutdownCheckpoint(primary.pgdata, 10_000);
    const result = await standby.local().pledge({ waitLsn: lsn, waitMs: 10_000, deadlineMs: 10_000 });
    assert.equal(result.lsn, lsn);
    assert.equal(result.timeline, 2);
    const promotion = await standby.local().promote(10_000);
    assert.equal(promotion.forkLsn, lsn);
  });

  it("reports the server's state if it does not shut down", async () => {
    const [, standby] = cluster.servers;
    assert.ok(standby);
    await assert.rejects(waitForShutdownCheckpoint(standby.pgdata, 20), /not shut down as a primary.*state is "in/);
  });

  it("stops a server only if its PID matches", async () => {
    const [primary, standby] = cluster.servers;
    assert.ok(primary && standby);
    await assert.rejects(stopServer(standby.pgdata, "immediate", 1), { code: "SERVER_PROCESS" });
    await waitFor("the old primary to exit", async () => (await stopServer(primary.pgdata, "fast")) === false);
    // A server that crashes leaves its file behind.
    writeFileSync(join(primary.pgdata, "postmaster.pid"), `${process.pid}\n`);
    assert.equal(await stopServer(primary.pgdata, "fast", 0), false);
    rmSync(join(primary.pgdata, "postmaster.pid"));
    assert.equal(await stopServer(standby.pgdata, "immediate", standby.postmasterPid()), true);
  });
});

describe("promotion after the primary failed inside a record that spans segments", () => {
  for (const [what, megabytes, beginsSegment] of [
    ["the whole first segment", 17, false],
    ["two segments that hold nothing else", 33, true],
  ] as const) {
    it(`is followed by a standby that also received ${what}`, async (t) => {
      const cluster = new ServerGroup();
      t.after(() => cluster.close());
      const primary = await cluster.primary(["wal_keep_size=1GB"]);
      const next = await cluster.standby("next", primary);
      const third = await cluster.standby("third", primary);
      for (const standby of [next, third]) await standby.terminate();
      await primary.query("SELECT pg_switch_wal()");
      if (!beginsSegment) await primary.query("CREATE TABLE before_fork ()");
      await primary.query(`SELECT pg_logical_emit_message(true, '', repeat('x', ${megabytes} << 20))`);
      const last = await primary.text("SELECT pg_walfile_name(pg_current_wal_lsn())");
      await primary.killAll();
      const directory = join(primary.pgdata, "pg_wal");
      const received = readdirSync(directory).filter((name) => name.length === last.length && name < last);
      for (const standby of [next, third]) {
        for (const name of received) {
          const path = join(standby.pgdata, "pg_wal", name);
          writeFileSync(path, readFileSync(join(directory, name)));
          own(path);
        }
        await standby.startAsNode();
      }
      const nextLocal = next.local();
      const thirdLocal = third.local();
      for (const local of [nextLocal, thirdLocal]) {
        await waitFor("replay to finish", async () => (await local.observe()).replayDone);
      }
      await nextLocal.maintainSlots({ token: { term: 1, index: 3 }, members: [{ id: 3, confirmedLsn: null }] });
      const { forkLsn: lsn, timeline: to } = await nextLocal.promote(10_000, 1);
      await next.open();
      await next.query("CREATE TABLE after_fork AS SELECT 1 AS i");
      // The promotion has recycled the record's segments.
      const { endLsn } = await findWalEnd(next.pgdata, to, lsn);
      assert(compareLsn(endLsn, await next.text("SELECT pg_current_wal_insert_lsn()")) <= 0);
      const postmasterPid = third.postmasterPid();
      // The record was to end in a segment that the new primary has not come to.
      await thirdLocal.follow({ ...member(next.dsn, 3), forks: [{ lsn, from: 1, to }] });
      await next.query("INSERT INTO after_fork VALUES (2)");
      await caughtUp(next, third);
      assert.equal(await third.text("SELECT count(*) FROM after_fork"), "2");
      assert.equal(third.postmasterPid(), postmasterPid);
    });
  }
});
