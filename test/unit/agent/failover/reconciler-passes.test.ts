/** When the reconciler runs a pass, and what a pass does about stops, restarts and an operator's requests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { formatToken } from "../../../../src/control/values/token.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { unreachable } from "../../../../src/postgres/observe/observe.js";
import type { UpstreamAccess } from "../../../../src/postgres/standby-cluster/types.js";
import { adoptionFile } from "../../../../src/postgres/state-files.js";
import type { NodeState } from "../../../../src/storage/types.js";
import { type Cluster, newCluster, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { current, history, server, standbyCluster } from "../../control/standby-cluster/builders.js";
import { bodyOfType, settle } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";
import { leaseMs, Node } from "./reconciler-node.js";
import { failWith } from "./scripted-node.js";

type Seen = Partial<ServerObservation>;

class SteppedNode extends Node {
  declare readonly clock: SteppedClock;
  /** For each poll of the server, whether it was a routine one. */
  readonly polls: boolean[] = [];

  constructor(cluster: Cluster, selfId: number, saved: Partial<NodeState> = {}, seen: Seen = {}, rejoinGivenUp = "") {
    super(cluster, selfId, saved, seen, rejoinGivenUp, false, new SteppedClock());
    const { observe } = this.server;
    this.server.observe = (isRoutine = false) => {
      this.polls.push(isRoutine);
      return observe();
    };
  }

  /** Lets the reconciler do all that needs no timer. Each write to the disk takes one `settle`. */
  async idle(): Promise<void> {
    for (let write = 0; write < 3; write += 1) await settle();
  }

  async pass(change: Seen = {}): Promise<void> {
    Object.assign(this.seen, change);
    this.reconciler.kick();
    await this.idle();
  }

  async commit(change: (cluster: Cluster) => void): Promise<void> {
    this.apply(change);
    this.reconciler.stateChanged();
    await this.idle();
  }

  /** Returns true if the next regular poll, `afterMs` from now, runs a pass. */
  async tick(afterMs = 1): Promise<boolean> {
    await this.clock.advance(afterMs);
    this.reconciler.regularKick();
    await this.idle();
    return this.reconciler.progressAtMs === this.clock.nowMs;
  }

  logged(text: string): number {
    return this.log.lines.filter((line) => line.includes(text)).length;
  }
}

const receiver = { status: "streaming", latestEndLsn: null };
const streaming = { primaryConninfo: "host=a", receiver, receiveLsn: "0/100", replayDone: false };
const detached = { primaryConninfo: "", receiver: null, replayDone: true };
const rejecting = { ...unreachable("starting up"), rejecting: true, primaryConninfo: "host=a" };

/** A standby of node 1 whose agent has not run a pass yet. */
function standby(seen: Seen = streaming, cluster = steadyCluster(), selfId = 2): SteppedNode {
  const { first } = cluster;
  return new SteppedNode(
    cluster,
    selfId,
    { pointedAt: formatToken(first) },
    { markerToken: first, timeline: 2, ...seen },
  );
}

/** The same after two passes, which show whether it follows quietly. */
async function followingNode(seen: Seen = streaming): Promise<SteppedNode> {
  const node = standby(seen);
  await node.pass();
  await node.pass();
  node.events.length = 0;
  return node;
}

/** Node 2 has been granted the lease, and has done what it can with it. */
async function holder(cluster = steadyCluster(), prepare?: (node: SteppedNode) => void): Promise<SteppedNode> {
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  const node = standby(detached, cluster);
  prepare?.(node);
  await node.pass();
  node.confirmAll();
  await node.idle();
  return node;
}

async function primary(): Promise<SteppedNode> {
  const node = await holder();
  node.apply((cluster) => cluster.opened(3, "0/100"));
  await node.pass({ markerToken: current(node.cluster) });
  return node;
}

/** Node 3 is promoted and can be followed, but has not opened. */
function markThird(cluster: Cluster): void {
  const parent = current(cluster);
  cluster.begin();
  const token = cluster.promote(3, parent);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/100" });
}

/** Node 2 has just been pointed at node 3, which has not opened. */
async function earlyFollowingNode(seen: Seen): Promise<SteppedNode> {
  const node = standby(detached);
  await node.commit(markThird);
  await node.pass(seen);
  await node.pass();
  return node;
}

async function pledged(): Promise<SteppedNode> {
  const node = await followingNode();
  await node.commit((cluster) => cluster.begin());
  await node.pass(detached);
  return node;
}

const pollCases: ReadonlyArray<
  readonly [string, "every" | "every other", () => Promise<SteppedNode>, ((node: SteppedNode) => unknown)?]
> = [
  ["an open primary", "every other", primary],
  ["a primary whose lease has run out", "every", primary, (node) => node.clock.advance(leaseMs)],
  [
    "a primary whose lease was closed and then renewed",
    "every",
    primary,
    async (node) => {
      await node.lease.expire();
      node.lease.renew();
      await node.idle();
      node.confirmAll();
    },
  ],
  ["a primary that has to write its marker again", "every", primary, (node) => node.pass({ markerToken: null })],
  ["a primary that is being stopped", "every", primary, (node) => node.reconciler.restartServer()],
  ["a streaming standby", "every other", followingNode],
  [
    "a standby that has lost its connection",
    "every",
    followingNode,
    (node) => node.pass({ receiver: null, replayDone: true }),
  ],
  ["a standby whose server has exited", "every", followingNode, (node) => node.reconciler.serverDied()],
  [
    "a standby whose last pass failed",
    "every",
    followingNode,
    (node) => {
      node.server.follow = failWith(new Error("the reload was rejected"));
      return node.pass({ readsArchive: true });
    },
  ],
  ["a standby that has pledged and awaits the election", "every other", pledged],
  ["a standby that streams from an unopened primary", "every", () => earlyFollowingNode(streaming)],
  [
    "a standby that is connecting to an unopened primary",
    "every",
    () => earlyFollowingNode({ ...streaming, receiver: { ...receiver, status: "starting" } }),
  ],
];

for (const [name, rate, make, change] of pollCases) {
  test(`${name} is checked at ${rate} interval`, async () => {
    const node = await make();
    await change?.(node);
    await node.idle();
    assert.deepEqual([await node.tick(), await node.tick()], [rate === "every", true]);
  });
}

test("a state change during a poll causes no second poll if there is nothing to do", async () => {
  const node = standby();
  node.reconciler.kick();
  await node.commit((cluster) => cluster.apply({ type: "pause", paused: true }));
  assert.equal(node.polls.length, 1);
});

test("a poll is not routine after an action or during a failover", async () => {
  const restarted = standby(detached);
  for (const seen of [{}, streaming, {}]) await restarted.pass(seen);
  assert.deepEqual(restarted.polls, [true, false, true]);
  const electing = await pledged();
  await electing.pass();
  assert.deepEqual([electing.reconciler.action, electing.polls.at(-1)], ["none", false]);
});

test("a repeated action is logged once, and a wait only during a failover", async () => {
  const silent = standby(unreachable("timed out"));
  await silent.pass();
  assert.deepEqual(silent.log.lines, []);
  const node = standby(detached);
  await node.pass();
  await node.pass();
  await node.commit(markThird);
  await node.pass(streaming);
  assert.deepEqual(
    node.log.lines.map((line) => line.replace(/ under token.*/, "")),
    ["info: following a", "info: following c"],
  );
  assert.equal((await pledged()).logged("waiting for the choice of the new primary"), 1);
});

test("a proposal is logged only if it is refused", async () => {
  const node = standby();
  await node.propose({ type: "pause", paused: true });
  node.outcome = { ok: false, code: "timeout", message: "no leader" };
  await node.propose({ type: "pause", paused: true });
  assert.deepEqual(node.log.lines, ["warning: pause was not accepted: no leader"]);
});

test("a position is not reported before its pledge is durable, even if another pass is requested", async () => {
  const node = await followingNode({ ...detached, primaryConninfo: "host=a" });
  let onDisk = (): void => undefined;
  node.disk = new Promise((resolve) => {
    onDisk = resolve;
  });
  await node.commit((cluster) => {
    cluster.apply({ type: "release", token: current(cluster), shutdownLsn: null, text: "" });
    cluster.begin();
  });
  await node.pass();
  assert.equal(node.reports.length, 0);
  onDisk();
  await node.idle();
  assert.equal(node.reports[0]?.kind, "position");
});

/** A new primary in quorum mode that has begun to wait for a standby to flush its WAL. */
async function proving(): Promise<SteppedNode> {
  const node = await holder(quorumCluster());
  node.flushed = false;
  node.apply((cluster) => cluster.apply({ type: "marked", token: current(cluster), timeline: 3, forkLsn: "0/100" }));
  await node.pass({ markerToken: current(node.cluster) });
  assert.deepEqual([node.reconciler.action, node.supervisor.writable], ["proveSyncList", false]);
  return node;
}

test("a new primary opens as soon as a standby has its WAL, without waiting for the next poll", async () => {
  const node = await proving();
  node.flushed = true;
  await node.clock.advance(2);
  await settle();
  assert.ok(node.supervisor.writable);
});

test("a new primary in quorum mode accepts no write before its opening is on its disk", async () => {
  const node = await proving();
  const disk = Promise.withResolvers<void>();
  node.disk = disk.promise;
  node.flushed = true;
  await node.clock.advance(10);
  assert.ok(!node.supervisor.writable);
  disk.resolve();
  await node.clock.advance(1);
  await settle();
  assert.deepEqual([node.supervisor.writable, node.saved.openedUnder], [true, node.saved.promotedUnder]);
});

test("a new primary whose standbys stay away tries again only at the next poll", async () => {
  const node = await proving();
  node.polls.length = 0;
  await node.clock.advance(1000);
  assert.deepEqual(node.polls, []);
});

test("a blocked holder stops reporting its wait when its server no longer answers", async () => {
  const node = await holder(steadyCluster(), ({ server }) => {
    server.writeMarker = failWith(new ServerError("SERVER_STATEMENT", "failed", { sqlState: "54000" }));
  });
  assert.notEqual(node.reconciler.promotionWait, null);
  await node.pass(unreachable("timed out"));
  assert.equal(node.reconciler.promotionWait, null);
});

test("a founding server outside recovery is adopted if prepare started it that way, and stopped otherwise", async () => {
  for (const isPrepared of [true, false]) {
    const cluster = newCluster();
    cluster.begin({ reason: "bootstrap" });
    const node = new SteppedNode(cluster, 1, {}, { inRecovery: false });
    if (isPrepared) node.files.set(adoptionFile, "0/500");
    await node.pass();
    const lsn = bodyOfType(node.submitted, "promote")?.lsn;
    assert.deepEqual([lsn, node.stops], isPrepared ? ["0/500", []] : [undefined, ["immediate"]]);
  }
});

test("a removed node stops its receiver, through its configuration file if it rejects connections", async () => {
  for (const [seen, expected] of [
    [streaming, "pledge"],
    [rejecting, "follow nobody by file"],
  ] as const) {
    const node = standby(seen);
    const { pledge } = node.server;
    node.server.pledge = (request) => pledge(request).finally(() => node.events.push("pledge"));
    await node.commit((cluster) => cluster.apply({ type: "removeMember", id: 2 }));
    assert.deepEqual(node.events, [expected]);
  }
});

test("a node whose rejoin was overtaken by another failover is re-cloned", async () => {
  const cluster = steadyCluster();
  const second = cluster.failover(1, cluster.first, 3, "0/200");
  cluster.failover(3, second, 4, "0/300");
  const saved = { pointedAt: formatToken(second), rejoin: formatToken(second) };
  const node = new SteppedNode(cluster, 2, saved, { markerToken: cluster.first, timeline: 2 });
  await node.pass();
  assert.equal(node.intents.length, 0, "it has no facts about the other nodes yet");
  node.hearChecks();
  await node.pass();
  assert.deepEqual([node.intents[0]?.method, node.intents[0]?.source.node], ["rebuild", "c"]);
});

test("a node tells whether a rejoin was given up before its server started", () => {
  const wasGivenUp = (token: string) => new SteppedNode(steadyCluster(), 2, {}, {}, token).reconciler.wasRejoinGivenUp;
  assert.deepEqual([wasGivenUp(""), wasGivenUp("1.5")], [false, true]);
});

test("a server is told to restart only once, and not after it has exited", async () => {
  const [running, exited] = [await followingNode(), await followingNode()];
  exited.reconciler.serverDied();
  for (const { reconciler } of [running, running, exited]) reconciler.restartServer();
  assert.deepEqual([running.stops, exited.stops], [["fast"], []]);
});

test("a primary that is being stopped does not renew its lease", async () => {
  const node = await primary();
  node.reconciler.restartServer();
  assert.equal(node.lease.renew(), false);
});

test("a standby that is being stopped is not reconfigured, and reports no position in a failover", async () => {
  const node = await followingNode();
  node.reconciler.restartServer();
  await node.pass(detached);
  assert.deepEqual([node.reconciler.action, node.reports], ["follow", []]);
  await node.commit((cluster) => cluster.begin());
  assert.deepEqual([node.events, node.reports], [[], [{ kind: "unable", why: "the server is being stopped" }]]);
});

test("a server that is being stopped is not promoted", async () => {
  const node = await holder(steadyCluster(), ({ reconciler }) => reconciler.restartServer());
  assert.deepEqual([node.reconciler.action, node.events, node.lease.token], ["promote", [], null]);
});

test("the agent of a dead server only reports that the server is down", async () => {
  const node = await followingNode();
  node.reconciler.serverDied();
  await node.commit((cluster) => cluster.begin());
  assert.deepEqual(node.reports, [{ kind: "unable", why: "the server is down" }]);
  assert.deepEqual([node.events, node.log.lines], [[], []]);
});

test("a restore_command is not taken for hanging while replay advances", async () => {
  const node = await followingNode({ ...streaming, receiver: null, waitsForArchive: true });
  for (const replayLsn of ["0/1000", "0/2000", "0/3000"]) {
    await node.clock.advance(3000);
    await node.pass({ replayLsn });
  }
  assert.equal(node.logged("restore_command is hanging"), 0);
});

test("a restore_command is not taken for hanging while its file grows, unless it keeps starting over", async () => {
  const node = await followingNode({ ...streaming, receiver: null, waitsForArchive: true });
  for (const restarts of [0, 1]) {
    for (const restoredBytes of [100, 200, 300]) {
      await node.clock.advance(3000);
      await node.pass({ restoredBytes });
    }
    assert.equal(node.logged("restore_command is hanging"), restarts);
  }
});

test("the restart for a hanging restore_command is logged once", async () => {
  const node = await followingNode({ ...streaming, receiver: null, waitsForArchive: true });
  await node.tick(5000);
  await node.pass();
  assert.deepEqual([node.stops, node.logged("restore_command is hanging")], [["fast"], 1]);
});

for (const [name, lowerThanPrimary, othersUp, restarts] of [
  ["restarts once to raise a setting that is lower than the primary's", ["max_connections"], [1, 3], 1],
  ["does not restart to raise a setting while another node is down", ["max_connections"], [1], 0],
  ["does not restart if its settings are high enough", [], [1, 3], 0],
] as const) {
  test(`a standby ${name}`, async () => {
    const node = await followingNode({ ...streaming, lowerThanPrimary });
    await node.clock.advance(3000);
    for (const id of othersUp) node.hear(id, "0/100");
    await node.pass();
    await node.pass();
    assert.deepEqual([node.stops.length, node.logged("has a higher max_connections")], [restarts, restarts]);
  });
}

/** An operator has asked for a copy from node c, but the primary does not accept connections. */
async function awaitingCopy(): Promise<SteppedNode> {
  const node = await followingNode(detached);
  node.whyNoPrimary = "connection refused";
  node.reconciler.recloneServer("c");
  await node.idle();
  node.whyNoPrimary = null;
  assert.deepEqual(node.stops, []);
  return node;
}

test("a reinit waits until the primary accepts connections, and keeps its source", async () => {
  const node = await awaitingCopy();
  await node.pass();
  assert.deepEqual([node.intents[0]?.method, node.intents[0]?.cloneSource, node.stops], ["rebuild", "c", ["fast"]]);
});

test("a failover cancels a pending reinit, even one that needs nothing from this node", async () => {
  const node = await awaitingCopy();
  await node.commit((cluster) => {
    const parent = current(cluster);
    cluster.begin();
    cluster.promote(3, parent);
  });
  assert.ok(node.log.has("reinit canceled"));
  await node.commit((cluster) => {
    cluster.grant();
    cluster.opened(3, "0/100");
  });
  assert.deepEqual([node.intents, node.upstream.name], [[], "c"]);
});

test("a reinit is refused while the server is being stopped for a restart", async () => {
  const node = await followingNode();
  node.reconciler.restartServer();
  assert.throws(() => node.reconciler.recloneServer(), { code: "in-progress" });
});

test("a reinit is refused while a rejoin is being written to disk", async () => {
  const node = await awaitingCopy();
  node.disk = new Promise(() => undefined);
  await node.pass();
  assert.deepEqual(node.stops, []);
  assert.throws(() => node.reconciler.recloneServer(), { code: "in-progress" });
});

test("the reinit of a dead server is canceled during a failover", async () => {
  const node = await followingNode();
  node.reconciler.serverDied();
  await node.commit((cluster) => cluster.begin());
  node.reconciler.recloneServer();
  await node.idle();
  assert.deepEqual([node.intents, node.logged("reinit canceled")], [[], 1]);
});

/** Node 2 of a standby cluster has compared its WAL with that of its leader, node 1. */
async function tracking(): Promise<SteppedNode> {
  const node = new SteppedNode(standbyCluster(), 2);
  const access: Partial<UpstreamAccess> = {
    inspect: async (dsn) => server({ dsn, inRecovery: true, isWritable: false }),
    localHistory: async () => history(1, "0/100"),
    hasSameWal: async () => true,
    attach: async ({ dsn }) => void node.events.push(`attach ${dsn}`),
  };
  node.server.upstreamAccess = access as UpstreamAccess;
  await node.pass();
  return node;
}

test("a node of a standby cluster follows its leader until another action takes over the server", async () => {
  const node = await tracking();
  assert.deepEqual([node.events.at(-1), node.reconciler.tracker.status?.source], ["attach host=a", "a"]);
  await node.pass({ inRecovery: false });
  assert.deepEqual([node.stops, node.reconciler.tracker.status?.source], [["immediate"], null]);
});

for (const condition of ["running", "dead"]) {
  test(`a reinit in a standby cluster re-clones a ${condition} server from the leader`, async () => {
    const node = await tracking();
    if (condition === "dead") node.reconciler.serverDied();
    node.reconciler.recloneServer();
    await node.idle();
    assert.deepEqual([node.intents[0]?.method, node.intents[0]?.source.node], ["rebuild", "a"]);
  });
}
