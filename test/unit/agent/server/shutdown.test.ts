import assert from "node:assert/strict";
import { test } from "node:test";
import { Shutdown } from "../../../../src/agent/server/shutdown.js";
import type { Member } from "../../../../src/control/state/member.js";
import { formatToken } from "../../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../../src/lifecycle/order.js";
import { newMember, steadyCluster, tags } from "../../control/fixtures.js";
import { configOf, FakeSupervisor, LogLines, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

test("a slow shutdown is aborted in a switchover, but not in a restart", async (t) => {
  let nowMs = 0;
  t.mock.method(performance, "now", () => nowMs);
  async function stopsAfter(begin: (shutdown: Shutdown) => unknown): Promise<string[]> {
    const stops: string[] = [];
    const shutdown = new Shutdown({
      ...nodeContext,
      serverStatus: { leaving: false, rejoining: false },
      selfId: 1,
      log: new LogLines().logger,
      lease: { forget: () => {} },
      state: () => steadyCluster().state,
      store: { updateLifecycle: async () => ({}) },
      link: new FakeSupervisor().link,
      postmaster: {
        stop: (mode) => stops.push(mode),
        waitForShutdownCheckpoint: async () => "0/0",
        endBackends: () => 0,
      },
    });
    await begin(shutdown);
    nowMs += 61_000;
    shutdown.enforceDeadlines();
    return stops;
  }
  assert.deepEqual(await stopsAfter((shutdown) => shutdown.stopForSwitchover([])), ["fast", "immediate"]);
  assert.deepEqual(await stopsAfter((shutdown) => shutdown.restart()), ["fast", "fast"]);
});

/** Node a in `site`, after a failover to c. Nodes b and c and witness w are in the site "east", and d is in none. */
function replacedPrimary(site = "east") {
  const cluster = steadyCluster(["a"]);
  const east = { tags: { ...tags, site: "east" } };
  cluster.apply({ type: "updateMember", member: { ...newMember("a", { tags: { ...tags, site } }), id: 1 } });
  for (const member of [newMember("b", east), newMember("c", east), newMember("d")]) cluster.add(member);
  cluster.add(newMember("w", { ...east, kind: "witness" }));
  const token = cluster.failover(3, cluster.first, 3, "0/200");
  const primary = cluster.state.members.find(({ name }) => name === "c") as Member;
  const action = { type: "rejoin", token, primary, method: "rewind", timeline: 3, text: "diverged" } as const;
  let written = "";
  const signals: string[] = [];
  const shutdown = new Shutdown({
    ...nodeContext,
    serverStatus: { leaving: false, rejoining: false },
    config: () => configOf({ tags: { ...tags, site } }),
    state: () => cluster.state,
    lease: { forget: () => {} },
    link: new FakeSupervisor().link,
    store: {
      updateLifecycle: async (change) => {
        written = JSON.stringify(change({}).order);
        return {};
      },
    },
    postmaster: {
      stop: (mode) => signals.push(mode),
      skipRestartDelay: () => signals.push("no delay"),
      waitForShutdownCheckpoint: async () => "0/300",
      endBackends: () => 0,
    },
  });
  const rejoin = async (change: Partial<Parameters<Shutdown["rejoin"]>[0]> = {}, cloneSource?: string) => {
    await shutdown.rejoin({ ...action, ...change }, null, cloneSource === undefined ? {} : { cloneSource });
    return JSON.parse(written) as RejoinIntent;
  };
  return { shutdown, rejoin, token, signals };
}

test("a rejoin begins without the restart delay, which a switchover keeps", async () => {
  const [rejoining, switching] = [replacedPrimary(), replacedPrimary()];
  await rejoining.rejoin();
  await switching.shutdown.stopForSwitchover([]);
  assert.deepEqual([rejoining.signals, switching.signals], [["no delay", "fast"], ["fast"]]);
});

test("a rejoin names the primary as its source and the other data nodes as alternatives", async () => {
  const { rejoin, token } = replacedPrimary();
  assert.deepEqual(await rejoin(), {
    format: 1,
    token: formatToken(token),
    source: { node: "c", dsn: "host=c" },
    candidates: [
      { node: "b", dsn: "host=b" },
      { node: "d", dsn: "host=d" },
    ],
    method: "rewind",
    nearby: ["c", "b"],
    // Nothing is known about their checks.
    suspects: ["b", "d"],
    node: "a",
    clusterId: "cluster",
    why: "diverged",
    timeline: 3,
    systemIdentifier: "7",
  });
});

test("a node that is alone in its site prefers no source for a full copy", async () => {
  assert.equal((await replacedPrimary("west").rejoin()).nearby, undefined);
});

test("a rejoin passes on what is known about the timelines, and the source that the operator chose", async () => {
  const intent = await replacedPrimary().rejoin({ unpromotedOn: 2, sharedTimeline: 1 }, "d");
  assert.deepEqual([intent.unpromotedOn, intent.sharedTimeline, intent.cloneSource], [2, 1, "d"]);
});

test("a rejoin in a standby cluster tries the upstream's other servers before the members", async () => {
  const intent = await replacedPrimary().rejoin({
    primary: { name: "up1", dsn: "host=up1" },
    otherSources: [{ name: "up2", dsn: "host=up2" }],
  });
  assert.equal(intent.inStandbyCluster, true);
  assert.deepEqual(
    intent.candidates?.map(({ node }) => node),
    ["up2", "b", "c", "d"],
  );
});

test("a stopping node reports that it is rejoining only if it stops for a rejoin", async () => {
  const demoted = replacedPrimary();
  await demoted.shutdown.demote();
  assert.equal(demoted.shutdown.report().kind, "unable");
  const rejoining = replacedPrimary();
  await rejoining.rejoin();
  assert.equal(rejoining.shutdown.report().kind, "rejoining");
});

test("in a switchover, lagging receivers are signaled after 2 s, and again until they have exited", async () => {
  const clock = new SteppedClock();
  const signals: Array<[number, readonly number[]]> = [];
  const shutdown = new Shutdown({
    ...nodeContext,
    serverStatus: { leaving: false, rejoining: false },
    clock,
    lease: { forget: () => {} },
    link: new FakeSupervisor().link,
    store: { updateLifecycle: async () => ({}) },
    postmaster: {
      stop: () => {},
      waitForShutdownCheckpoint: async () => "0/300",
      endBackends: (pids) => {
        signals.push([clock.now(), pids]);
        // The receiver exits on the second signal.
        return signals.length <= 2 ? 1 : 0;
      },
    },
  });
  await shutdown.stopForSwitchover([12]);
  await clock.advance(10_000);
  assert.deepEqual(signals, [
    [2000, [12]],
    [2500, [12]],
    [3000, [12]],
  ]);
});
