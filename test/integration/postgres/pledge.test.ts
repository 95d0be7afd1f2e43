// A standby's pledge: it stops receiving WAL and reports its final position.
// @postgres 13 18 19
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { titleOf } from "../../../src/postgres/os/processes.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { unpadded } from "../../harness/positions.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { sessionEnded } from "../../support/expected-errors.js";
import { withLibrary } from "./library.js";
import { type ControlledServer, caughtUp, ServerGroup } from "./servers.js";

const request = { waitLsn: null, waitMs: 0, deadlineMs: 10_000 };

const countReceivers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'";

/** What was not received by the time of the pledge is lost to this standby, so the test waits for it first. */
async function received(standby: ControlledServer, lsn: string): Promise<void> {
  await standby.waitForTrue(`pg_last_wal_receive_lsn() >= '${lsn}'`);
}

/** Writes on the primary and sees that the pledged standby gets none of it. */
async function assertStaysStill(primary: ControlledServer, standby: ControlledServer, lsn: string): Promise<void> {
  await primary.query("INSERT INTO t SELECT generate_series(1, 1000)");
  const session = await standby.connect();
  for (let check = 0; check < 30; check += 1) {
    const { rows } = await session.query(`SELECT (${countReceivers}) AS receivers, pg_last_wal_replay_lsn() AS lsn`);
    assert.equal(rows[0].receivers, "0", "the receiver came back");
    assert.equal(unpadded(rows[0].lsn), lsn, "the position moved after the pledge");
    // The checks span three of the startup process's attempts to start a receiver.
    await session.query("SELECT pg_sleep(0.05)");
  }
  await session.end();
}

describe("pledge", () => {
  const cluster = new ServerGroup();
  let primary: ControlledServer;
  let standby: ControlledServer;
  let local: LocalServer;

  before(async () => {
    primary = await cluster.primary();
    await primary.query("CREATE TABLE t (i int)");
    await primary.query("SELECT pg_create_physical_replication_slot('pg_replica_2_1_1', true)");
    standby = await cluster.standby("standby", primary, withLibrary("b", cluster));
    local = standby.local();
  });
  after(() => cluster.close());

  const target = () => ({
    token: { term: 1, index: 1 },
    dsn: primary.dsn,
    applicationName: "pg_replica_2",
    slotName: "pg_replica_2_1_1",
  });

  /** Brings the standby back to streaming, through `follow` as the agent does. */
  async function follow(): Promise<void> {
    await local.follow(target());
    await waitFor("the standby to stream", async () => (await local.observe()).receiver?.status === "streaming");
    await primary.query("INSERT INTO t VALUES (0)");
    await caughtUp(primary, standby);
  }

  it("F9: stops a running receiver permanently and reports the replay position", async () => {
    await follow();
    const result = await local.pledge(request);
    assert.equal(result.timeline, 1);
    assert.equal(result.markerToken, null);
    assert.ok(result.lastPrimaryLsn !== null);
    await assertStaysStill(primary, standby, result.lsn);
    // The startup process wakes every 100 ms to look for WAL, and replayDone is false meanwhile.
    const seen = await waitFor("the startup process to sleep", async () => {
      const observation = await local.observe();
      return observation.replayDone && observation;
    });
    assert.equal(seen.receiver, null);
    assert((seen.lagSeconds ?? 0) > 0, "with nothing coming in, having replayed all does not mean to be level");
    assert.equal(seen.primaryConninfo, "");
    assert.equal(seen.primarySlotName, "pg_replica_2_1_1", "of no use without a connection string");
  });

  it("is idempotent", async () => {
    const first = await local.pledge(request);
    const second = await local.pledge(request);
    assert.equal(second.lsn, first.lsn);
  });

  it("waits for a position first, and proceeds after a timeout", async () => {
    await follow();
    await primary.query("INSERT INTO t SELECT generate_series(1, 20000)");
    const lsn = await primary.text("SELECT pg_current_wal_flush_lsn()");
    const result = await local.pledge({ ...request, waitLsn: lsn, waitMs: 10_000 });
    assert.equal(await standby.text(`SELECT '${result.lsn}'::pg_lsn >= '${lsn}'`), "true");
    const late = await local.pledge({ ...request, waitLsn: "FFFF/0", waitMs: 50 });
    assert.equal(late.lsn, result.lsn);
  });

  it("follows a new primary only if nothing more was received from the old one", async () => {
    await follow();
    const { receiveLsn: receivedLsn } = await local.observe();
    const next = { ...target(), dsn: `${primary.dsn} connect_timeout=3` };
    await assert.rejects(local.follow({ ...next, receivedLsn }), { code: "NOT_POINTED" }, "it still streams");
    await waitFor("the WAL receiver to exit", async () => (await standby.text(countReceivers)) === "0");
    assert.equal((await local.observe()).primaryConninfo, "");
    await assert.rejects(local.follow({ ...next, receivedLsn: "0/100" }), { code: "NOT_POINTED" }, "it has more");
    await local.follow({ ...next, receivedLsn: (await local.observe()).receiveLsn });
    await waitFor("the standby to stream", async () => (await local.observe()).receiver?.status === "streaming");
  });

  it("F11: resumes paused replay and reports everything that was received", async () => {
    await follow();
    await standby.query("SELECT pg_wal_replay_pause()");
    assert.equal((await local.observe()).replayPaused, true);
    await primary.query("INSERT INTO t SELECT generate_series(1, 5000)");
    const lsn = await primary.text("SELECT pg_current_wal_flush_lsn()");
    await received(standby, lsn);
    const result = await local.pledge(request);
    assert.equal(await standby.text(`SELECT '${result.lsn}'::pg_lsn >= '${lsn}'`), "true");
    await assertStaysStill(primary, standby, result.lsn);
  });

  it("F12: terminates only the readers that block replay", async () => {
    await follow();
    const idle = await standby.connect();
    await idle.query("SELECT 1");
    // So that the agent has each of its sessions open.
    await local.observe();
    await local.maintainSlots({ token: { term: 1, index: 1 }, members: [] });
    await primary.query("CREATE TABLE IF NOT EXISTS gone (i int); INSERT INTO gone SELECT generate_series(1, 1000)");
    await caughtUp(primary, standby);
    const reader = await standby.connect();
    await reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
    await reader.query("SELECT count(*) FROM gone");
    await primary.query("DELETE FROM gone");
    await primary.query("VACUUM gone");
    // What VACUUM leaves flushed may end inside a record, which no standby can replay; a commit ends a record.
    await primary.query("INSERT INTO t VALUES (2)");
    const lsn = await primary.text("SELECT pg_current_wal_flush_lsn()");
    await received(standby, lsn);
    await waitFor("replay to be blocked", async () =>
      /^RecoveryConflict|^relation$/.test(
        await standby.text("SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'"),
      ),
    );
    const result = await local.pledge(request);
    assert.equal(await standby.text(`SELECT '${result.lsn}'::pg_lsn >= '${lsn}'`), "true");
    await assert.rejects(reader.query("SELECT 1"), sessionEnded);
    await idle.query("SELECT 1");
    await assertStaysStill(primary, standby, result.lsn);
  });

  it("F12: bypasses an apply delay, and restores the setting", async () => {
    await follow();
    await standby.query("ALTER SYSTEM SET recovery_min_apply_delay = '5min'");
    await standby.query("SELECT pg_reload_conf()");
    await waitFor(
      "the delay to be reloaded",
      async () => (await standby.text("SHOW recovery_min_apply_delay")) === "5min",
    );
    await primary.query("INSERT INTO t VALUES (1)");
    const lsn = await primary.text("SELECT pg_current_wal_flush_lsn()");
    await received(standby, lsn);
    await waitFor(
      "replay to wait for the delay",
      async () =>
        (await standby.text("SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'")) ===
        "RecoveryApplyDelay",
    );
    const spare = await local.pledge({ ...request, keepsDelay: true });
    assert.equal(await standby.text(`SELECT '${spare.lsn}'::pg_lsn < '${lsn}'`), "true", "nobody counts on it");
    assert.equal(await standby.text("SHOW recovery_min_apply_delay"), "5min");
    assert.equal(await standby.text("SELECT count(*) FROM pg_stat_wal_receiver"), "0");
    const result = await local.pledge(request);
    assert.equal(await standby.text(`SELECT '${result.lsn}'::pg_lsn >= '${lsn}'`), "true");
    await waitFor(
      "the delay to be restored",
      async () => (await standby.text("SHOW recovery_min_apply_delay")) === "5min",
    );
    await standby.query("ALTER SYSTEM RESET recovery_min_apply_delay");
    await standby.query("SELECT pg_reload_conf()");
  });

  it("F11: succeeds when the received WAL ends inside a record", async () => {
    await follow();
    // The end of a record that is longer than what a receiver writes at once may be missing for ever.
    const writer = await primary.connect();
    const writing = writer.query(
      "DO $$ BEGIN FOR n IN 1..40 LOOP PERFORM pg_logical_emit_message(false, 'x', repeat('y', 900000)); END LOOP; END $$",
    );
    const result = await local.pledge(request);
    await writing;
    await assertStaysStill(primary, standby, result.lsn);
  });

  it("clears restore_command even if it cannot be saved in the configuration", async () => {
    await standby.query("ALTER SYSTEM SET restore_command = 'false'");
    // As in a directory of root's: the file can not be replaced.
    const obstacle = join(standby.pgdata, ".pg_replica.conf.tmp");
    mkdirSync(obstacle);
    try {
      await local.pledge(request);
    } finally {
      rmSync(obstacle, { recursive: true });
    }
    assert.equal(await standby.text("SHOW restore_command"), "");
    const [, saved = ""] = /add the line in "(.*)" to it/.exec(standby.agentLog) ?? [];
    assert.equal(readFileSync(saved, "utf8"), "restore_command = 'false'\n");
  });

  it("F9: fails with the reason if the startup process does not respond", async () => {
    await follow();
    const startup = await standby.text("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'");
    process.kill(Number(startup), "SIGSTOP");
    try {
      await assert.rejects(local.pledge({ ...request, deadlineMs: 3000 }), (error: Error & { code?: string }) => {
        assert.equal(error.code, "PLEDGE_NOT_PROVEN");
        assert.match(error.message, /startup process has not read/);
        return true;
      });
    } finally {
      process.kill(Number(startup), "SIGCONT");
    }
    assert.ok(childPids(standby.postmasterPid()).length > 0);
    await local.pledge(request);
  });

  it("cannot be overtaken by an earlier request that timed out", async () => {
    local = standby.local({ queryMs: 2000 });
    await local.pledge(request);
    const worker = childPids(standby.postmasterPid()).find((pid) => titleOf(pid).includes("control worker"));
    assert.ok(worker);
    process.kill(worker, "SIGSTOP");
    try {
      await assert.rejects(local.followViaConfigFile(target()), { code: "SERVER_DEADLINE" });
      await assert.rejects(local.pledge(request), { code: "SERVER_DEADLINE" });
    } finally {
      process.kill(worker, "SIGCONT");
    }
    // The worker first runs the queued requests, which can take longer than this client's short deadline.
    await waitFor("the worker to answer again", () =>
      local.observe().then(
        ({ reachable }) => reachable,
        () => false,
      ),
    );
    const { lsn } = await local.pledge(request);
    await standby.query("SELECT pg_reload_conf()");
    await assertStaysStill(primary, standby, lsn);
  });

  it("is refused on a primary", async () => {
    local = standby.local();
    await local.promote(60_000);
    await assert.rejects(local.pledge(request), { code: "SERVER_STATE" });
  });
});
