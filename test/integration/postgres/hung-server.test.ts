// The agent's deadlines for a server whose processes are frozen, or only slow.
import assert from "node:assert/strict";
import { chmodSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { ShutdownWatch } from "../../../src/control/server/shutdown-watch.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { useLibpqOf } from "../../../src/postgres/client/libpq.js";
import { titleOf } from "../../../src/postgres/os/processes.js";
import { stallVariable } from "../../../src/postgres/os/stall-guard.js";
import { forceCheckpoint } from "../../../src/postgres/prepare/source.js";
import { readShutdownProgress } from "../../../src/postgres/server/shutdown-progress.js";
import { runBaseBackup } from "../../../src/postgres/server/tools.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { bindir } from "../../harness/installation.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { SlowDisk } from "../../lab/slow-disk.js";
import { signal } from "../../signal.js";
import { limitStalls } from "../../support/stall-limit.js";
import { freeze } from "../extension/standby.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

/** A healthy server must meet these on a busy machine too. */
const deadlines = { connectMs: 2000, queryMs: 2000, probeMs: 2000, checkpointMs: 2000 };

/**
 * A new connection needs a new process, and so does each one that was abandoned before it. On a busy machine, those can take
 * longer to start than one deadline allows.
 */
async function waitUntilConnected(local: LocalServer): Promise<void> {
  await waitFor("the server to answer", async () => {
    const { reachable, why } = await local.observe();
    if (!reachable) return why;
    await local.probeCommit("");
    return true;
  });
}

describe("a hung server", () => {
  const cluster = new ServerGroup();
  let primary: ControlledServer;
  before(async () => {
    primary = await cluster.primaryNode();
  });
  after(() => cluster.close());

  it("a base backup waits for a primary's checkpoint beyond its idle limit, but not for a standby's", async (t) => {
    useLibpqOf(bindir);
    const sources = [primary, await cluster.standby("source", primary)];
    const sql = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
    const pids = await Promise.all(sources.map(async (source) => Number(await source.text(sql))));
    for (const pid of pids) await freeze(pid);
    process.env[stallVariable] = "2";
    t.after(() => delete process.env[stallVariable]);
    const backUp = ({ dsn, name }: ControlledServer) =>
      runBaseBackup({ bindir, sourceDsn: dsn, target: join(cluster.directory, `${name}-copy`), warn: assert.fail });
    const ofPrimary = backUp(primary);
    try {
      // The second attempt makes sure that the primary's limit has passed too.
      for (const standby of [sources[1], sources[1]])
        await Promise.race([ofPrimary, assert.rejects(backUp(standby ?? assert.fail()), /without progress/)]);
    } finally {
      for (const pid of pids) signal(pid, "SIGCONT");
    }
    await ofPrimary;
    await sources[1]?.stop();
  });

  it("with a frozen postmaster, the workers answer, and only the connection probe fails", async () => {
    const local = primary.local(deadlines);
    await waitUntilConnected(local);
    await local.probeConnection();
    signal(primary.postmasterPid(), "SIGSTOP");
    try {
      assert.equal((await local.observe()).reachable, true);
      await local.probeCommit("");
      await assert.rejects(local.probeConnection(), { code: "SERVER_DEADLINE" });
    } finally {
      signal(primary.postmasterPid(), "SIGCONT");
    }
  });

  it("with every process frozen, all requests time out, and succeed again afterwards", async () => {
    const local = primary.local(deadlines);
    await waitUntilConnected(local);
    const pids = [primary.postmasterPid(), ...childPids(primary.postmasterPid())];
    for (const pid of pids) signal(pid, "SIGSTOP");
    try {
      assert.equal((await local.observe()).reachable, false);
      await assert.rejects(local.probeCommit(""), { code: "SERVER_DEADLINE" });
      await assert.rejects(local.checkpoint(), { code: "SERVER_DEADLINE" });
    } finally {
      for (const pid of pids) signal(pid, "SIGCONT");
    }
    // On a busy machine, the lease has run out meanwhile.
    await primary.open();
    await waitUntilConnected(local);
  });

  it("with the control worker frozen, the probe fails, and succeeds once the worker continues", async () => {
    const local = primary.local(deadlines);
    await waitUntilConnected(local);
    const worker = childPids(primary.postmasterPid()).find((pid) => titleOf(pid).includes("control worker"));
    assert.ok(worker);
    signal(worker, "SIGSTOP");
    try {
      await assert.rejects(local.probeCommit(""), { code: "SERVER_DEADLINE" });
    } finally {
      signal(worker, "SIGCONT");
    }
    await waitUntilConnected(local);
  });

  it("after a kill, it is reported unreachable with a reason, and no unhandled error is raised", async () => {
    const local = primary.local(deadlines);
    await waitUntilConnected(local);
    await primary.killAll();
    const seen = await local.observe();
    assert.equal(seen.reachable, false);
    assert.equal(seen.inRecovery, null);
    assert.ok(seen.why);
    await assert.rejects(local.probeCommit(""), { code: "SERVER_UNREACHABLE" });
  });
});

describe("a server with slow storage", () => {
  const cluster = new ServerGroup();
  const disk = new SlowDisk(cluster.directory);
  const forEachTable = (sql: string) =>
    primary.query(`DO $$ BEGIN FOR i IN 1..100 LOOP EXECUTE format('${sql}', i); END LOOP; END $$`);
  const checkpointer = async () =>
    Number(await primary.text("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"));
  const waitForFlush = () =>
    primary.waitForTrue("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'DataFileSync')");
  let primary: ControlledServer;
  before(async () => {
    cluster.environment = disk.environment;
    primary = await cluster.primaryNode(["fsync=on"]);
    await forEachTable("CREATE TABLE t%s AS SELECT 1 AS i");
  });
  after(() => cluster.close());

  it("a checkpoint advances while it flushes files", async () => {
    await forEachTable("UPDATE t%s SET i = i + 1");
    const speedUp = disk.slow(300);
    const running = primary.query("CHECKPOINT");
    await waitForFlush();
    let reported = 0;
    // Four reports take longer than this limit.
    const checkpoint = primary.local({ checkpointMs: 4000 }).checkpoint(() => reported++);
    await Promise.race([checkpoint, waitFor("reports of progress", () => reported >= 4)]).finally(speedUp);
    await Promise.all([checkpoint, running]);
  });

  it("the wait for the synchronous list advances while the checkpointer flushes files", async () => {
    await forEachTable("UPDATE t%s SET i = i + 1");
    const speedUp = disk.slow(300);
    const running = primary.query("CHECKPOINT");
    await waitForFlush();
    await primary.local().setSyncList({ members: [], acks: 0 }, 20_000, speedUp).finally(speedUp);
    await running;
  });

  it("a checkpoint that hangs in a flush does not advance", async () => {
    await forEachTable("UPDATE t%s SET i = i + 1");
    const pid = await checkpointer();
    const speedUp = disk.slow(300);
    const running = primary.query("CHECKPOINT");
    await waitForFlush();
    await freeze(pid);
    speedUp();
    try {
      const checkpoint = primary.local({ checkpointMs: 2500 }).checkpoint(() => assert.fail("it has advanced"));
      await assert.rejects(checkpoint, /the checkpoint made no progress/);
    } finally {
      signal(pid, "SIGCONT");
    }
    await running;
  });

  it("a rejoin waits for its source's checkpoint while that flushes files, but not for a frozen checkpointer", async (t) => {
    const checkpoint = (onPoll: () => void) =>
      withConnection(primary.dsn, {}, (client) =>
        forceCheckpoint(client, primary.dsn, async () => {
          onPoll();
          return false;
        }),
      );
    limitStalls(t, 2);
    await forEachTable("UPDATE t%s SET i = i + 1");
    const speedUp = disk.slow(300);
    let polls = 0;
    await checkpoint(() => ++polls === 4 && speedUp());
    assert.ok(polls >= 4);

    const pid = await checkpointer();
    await primary.waitForTrue("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'CheckpointerMain')");
    await freeze(pid);
    await assert
      .rejects(
        checkpoint(() => {}),
        /its checkpoint has made no progress for 2 s/,
      )
      .finally(() => signal(pid, "SIGCONT"));
  });

  it("a checkpoint that keeps failing does not advance, although each attempt has other buffers to write", async () => {
    // A checkpoint that is still pending would write the table too early.
    await primary.query("CHECKPOINT");
    await primary.query("CREATE TABLE unwritable AS SELECT 1 AS i");
    const file = join(primary.pgdata, await primary.text("SELECT pg_relation_filepath('unwritable')"));
    await primary.query("CREATE TABLE busy (i int)");
    chmodSync(file, 0);
    await assert.rejects(primary.query("CHECKPOINT"), /checkpoint request failed/);
    let isOver = false;
    const checkpoint = primary.local({ checkpointMs: 3500 }).checkpoint(() => assert.fail("it has advanced"));
    const rejected = assert.rejects(checkpoint, /the checkpoint made no progress/).finally(() => {
      isOver = true;
    });
    const written = waitFor("the deadline", async () => {
      await primary.query("INSERT INTO busy SELECT generate_series(1, 300)");
      return isOver;
    });
    await Promise.all([rejected, written]).finally(() => chmodSync(file, 0o600));
    await primary.query("CHECKPOINT");
  });

  it("a promotion stands still while a flush hangs, and advances while it flushes unlogged tables", async () => {
    await forEachTable("CREATE UNLOGGED TABLE u%s (i int)");
    const local = (await cluster.standbyNode("standby", primary, ["fsync=on"])).local();
    const advances = async () => {
      let reports = 0;
      await assert.rejects(
        local.promote(1000, null, 1, () => reports++),
        { code: "PROMOTION_NOT_DONE" },
      );
      return reports > 0;
    };
    const speedUp = disk.slow(300);
    await waitFor("the promotion to advance", advances);
    const resume = disk.stall();
    await waitFor("the promotion to stand still", async () => !(await advances()));
    resume();
    await waitFor("the promotion to advance again", advances);
    speedUp();
    await local.promote(60_000);
  });

  it("a shutdown advances while an earlier checkpoint flushes files, and not once that hangs", async () => {
    await forEachTable("UPDATE t%s SET i = i + 1");
    const [pid, postmaster] = [await checkpointer(), primary.postmasterPid()];
    const speedUp = disk.slow(300);
    primary.query("CHECKPOINT").catch(() => undefined);
    await waitForFlush();
    signal(postmaster, "SIGINT");
    const watch = new ShutdownWatch("restart", 0);
    let polls = 0;
    const advances = () => {
      const progress = readShutdownProgress(primary.pgdata, postmaster);
      assert.equal(progress.checkpoint, "pending");
      watch.observe(progress, ++polls);
      return watch.hasCheckpointAdvancedSince(polls);
    };
    for (let flushes = 0; flushes < 3; flushes++) await waitFor("the checkpointer to advance", advances);
    await freeze(pid);
    try {
      advances();
      assert.equal(advances(), false);
    } finally {
      speedUp();
      signal(pid, "SIGCONT");
    }
  });
});
