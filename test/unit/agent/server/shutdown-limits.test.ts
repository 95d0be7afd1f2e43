import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { Shutdown } from "../../../../src/agent/server/shutdown.js";
import type { ServerProcess, ShutdownProgress } from "../../../../src/control/server/shutdown-watch.js";
import { steadyCluster } from "../../control/fixtures.js";
import { FakeSupervisor, LogLines, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

function running(pid: number, kind: ServerProcess["kind"], change: Partial<ServerProcess> = {}): ServerProcess {
  return { pid, kind, title: kind, step: "", bytes: 0, storageWaits: null, isAsleep: true, sentLsn: null, ...change };
}

/** A primary whose shutdown is as `describe` says for each second. Terminated WAL senders exit. */
function stopping(checkpoint: ShutdownProgress["checkpoint"], describe: (second: number) => ServerProcess[]) {
  const clock = new SteppedClock();
  const log = new LogLines();
  const cluster = steadyCluster();
  const server = { checkpoint };
  const ended = new Set<number>();
  /** Everything but requests for a fast shutdown. */
  const events: string[] = [];
  const second = () => Math.floor(clock.now() / 1000);
  const serverStatus = { leaving: false, rejoining: false };
  const shutdown = new Shutdown({
    ...nodeContext,
    serverStatus,
    clock,
    log: log.logger,
    state: () => cluster.state,
    lease: { forget: () => {} },
    link: new FakeSupervisor().link,
    store: { updateLifecycle: async () => ({}) },
    postmaster: {
      stop: (mode) => mode === "immediate" && events.push(`immediate at ${second()}`),
      shutdownProgress: () => ({
        ...server,
        processes: describe(second()).filter(({ pid, kind }) => kind !== "walsender" || !ended.has(pid)),
      }),
      endBackends: (pids) => {
        const added = pids.filter((pid) => !ended.has(pid));
        for (const pid of added) ended.add(pid);
        if (added.length > 0) events.push(`end ${added.join(" ")} at ${second()}`);
        return added.length;
      },
      waitForShutdownCheckpoint: async (timeoutMs) => {
        await sleep(clock, timeoutMs);
        if (server.checkpoint !== "complete") throw new Error("not shut down");
        return "0/300";
      },
    },
  });
  const pass = async (seconds: number) => {
    for (let left = seconds; left > 0; left--) {
      await clock.advance(1000);
      shutdown.enforceDeadlines();
    }
    return events;
  };
  const switchOver = () => {
    cluster.apply({ type: "handover", from: cluster.first, target: 2 });
    return shutdown.stopForSwitchover([]);
  };
  return { shutdown, serverStatus, server, cluster, log, pass, switchOver };
}

const megabyte = 1024 * 1024;

test("a restart gives up on a hanging archiver 3 s after the checkpoint, and names it", async () => {
  const { shutdown, pass, log } = stopping("complete", () => [
    running(7, "archiver", { title: "archiver archiving 1" }),
  ]);
  shutdown.restart();
  assert.deepEqual(await pass(4), ["immediate at 4"]);
  assert.ok(log.has(/no progress for 3 s, waiting for process 7 \(archiver archiving 1\); its checkpoint is complete/));
});

test("a restart does not wait for a standby's backlog, and gives a slow archiver 15 s for its file", async () => {
  const { shutdown, pass } = stopping("complete", (second) => [
    running(7, "archiver", { bytes: second * 100_000 }),
    running(8, "walsender", { step: String(second) }),
  ]);
  shutdown.restart();
  assert.deepEqual(await pass(60), ["end 7 8 at 4", "immediate at 16"]);
});

test("a switchover waits for a standby's backlog, but not for a hanging archiver", async () => {
  const { switchOver, pass } = stopping("complete", (second) => [
    running(7, "archiver"),
    ...(second < 30 ? [running(8, "walsender", { step: String(second) })] : []),
  ]);
  void switchOver();
  assert.deepEqual(await pass(60), ["end 7 at 4", "immediate at 30"]);
});

test("a switchover does not wait for the archiver's backlog", async () => {
  const { switchOver, pass } = stopping("complete", (second) =>
    second < 6 ? [running(7, "archiver", { step: String(second) })] : [],
  );
  void switchOver();
  assert.deepEqual(await pass(30), ["end 7 at 4"]);
});

test("a stop gives up on a hanging archiver once another node is the primary", async () => {
  const { shutdown, pass, cluster } = stopping("complete", () => [running(7, "archiver")]);
  shutdown.serverStopping();
  assert.deepEqual(await pass(20), []);
  cluster.failover(2, cluster.first, 3, "0/300");
  assert.deepEqual(await pass(1), ["immediate at 21"]);
});

test("a restart disconnects consumers after 2 s", async () => {
  const { shutdown, pass } = stopping("pending", (second) => [running(8, "walsender", { step: String(second) })]);
  shutdown.restart([8]);
  assert.deepEqual(await pass(10), ["end 8 at 2"]);
});

test("a stop waits for the archiver's whole backlog, and for 60 s once it hangs", async () => {
  const { shutdown, serverStatus, pass } = stopping("complete", (second) => [
    running(7, "archiver", { step: String(Math.min(10, Math.floor(second / 50))) }),
  ]);
  shutdown.serverStopping();
  assert.deepEqual(await pass(600), ["immediate at 560"]);
  assert.equal(serverStatus.leaving, false, "the agent has not asked for this shutdown");
});

test("the supervisor's notice of a shutdown does not replace the limits of a restart", async () => {
  const { shutdown, pass } = stopping("complete", () => []);
  shutdown.restart();
  shutdown.serverStopping();
  assert.deepEqual(await pass(20), ["immediate at 11"]);
});

test("a checkpoint that writes or syncs is never interrupted, and one that stalls is after 5 min", async () => {
  const { shutdown, pass, log } = stopping("running", (second) => [
    running(5, "checkpointer", { bytes: Math.min(second, 400) * megabyte, storageWaits: Math.min(second, 800) }),
    running(7, "archiver", { step: String(second) }),
    running(8, "walsender", { sentLsn: "0/100" }),
  ]);
  shutdown.restart();
  assert.deepEqual(await pass(1110), ["immediate at 1100"]);
  assert.ok(log.has("waiting for the shutdown checkpoint; forcing"));
});

test("of the WAL senders that hold up the checkpoint, those that are behind are terminated first", async () => {
  const { shutdown, pass } = stopping("pending", () => [
    running(5, "checkpointer"),
    running(8, "walsender", { sentLsn: "0/900" }),
    running(9, "walsender", { sentLsn: "0/100" }),
    running(10, "walsender"),
  ]);
  shutdown.restart();
  assert.deepEqual(await pass(20), ["end 9 10 at 6", "end 8 at 12"]);
});

test("idle WAL senders are spared while a session or the checkpointer's disk holds up the shutdown", async () => {
  for (const obstacle of [running(4, "other"), running(5, "checkpointer", { isAsleep: false })]) {
    const { shutdown, pass } = stopping("pending", () => [obstacle, running(8, "walsender")]);
    shutdown.restart();
    assert.deepEqual(await pass(60), []);
  }
});

test("clients that connect and are rejected do not count as progress", async () => {
  const { shutdown, pass } = stopping("complete", (second) => (second > 1 ? [running(100 + second, "other")] : []));
  shutdown.restart();
  assert.deepEqual(await pass(20), ["immediate at 11"]);
});

test("a switchover forces the shutdown after 10 s if a session does not exit, and names it", async () => {
  const { switchOver, pass, log } = stopping("pending", () => [running(4, "other", { title: "app shop idle" })]);
  const lsn = switchOver();
  assert.deepEqual([await pass(20), await lsn], [["immediate at 10"], null]);
  assert.ok(log.has("in time for the switchover, waiting for process 4 (app shop idle)"));
});

const writing = (second: number) => [running(5, "checkpointer", { bytes: second * megabyte })];

test("a switchover waits beyond 10 s for a checkpoint that advances", async () => {
  const { switchOver, pass, server } = stopping("running", writing);
  const lsn = switchOver();
  await pass(30);
  server.checkpoint = "complete";
  assert.deepEqual([await pass(2), await lsn], [[], "0/300"]);
});

test("a failover that overtakes a switchover ends the wait, but not the checkpoint", async () => {
  const { switchOver, pass, cluster } = stopping("running", writing);
  const lsn = switchOver();
  await pass(12);
  cluster.begin();
  assert.deepEqual([await pass(120), await lsn], [[], null]);
});
