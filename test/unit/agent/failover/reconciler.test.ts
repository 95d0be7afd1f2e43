import assert from "node:assert/strict";
import { test } from "node:test";
import { applyRejoinOutcome } from "../../../../src/agent/failover/rejoin.js";
import type { Report } from "../../../../src/control/state/promotion.js";
import { formatLsn } from "../../../../src/control/values/lsn.js";
import type { Token } from "../../../../src/control/values/token.js";
import { formatToken, parseToken } from "../../../../src/control/values/token.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { receiverConninfo } from "../../../../src/postgres/replication/follow.js";
import { emptyNodeState } from "../../../../src/storage/node-state.js";
import { beginSet, type Cluster, newCluster, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { bodyOfType, settle, waitForAgent } from "../fakes.js";
import { leaseMs, Node } from "./reconciler-node.js";

/** Node 2 was chosen and granted under `token`, and is still in recovery. */
function granted(): { node: Node; token: Token; text: string } {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  cluster.begin({ reason: "bootstrap" });
  const token = cluster.promote(2, null);
  cluster.grant();
  const text = `${token.term}.${token.index}`;
  return { node: new Node(cluster, 2), token, text };
}

/** Node 2 is the open primary. */
async function primary(): Promise<{ node: Node; token: Token; text: string }> {
  const made = granted();
  const { node } = made;
  node.seen.markerToken = made.token;
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to open", () => bodyOfType(node.submitted, "opened") !== undefined);
  assert.ok(node.supervisor.writable);
  node.apply((cluster) => cluster.opened(2, "0/100"));
  await settle();
  node.events.length = 0;
  return made;
}

test("F14: a granted node writes and opens only with a live lease, after recording its promotion durably", async () => {
  const { node, text } = granted();
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  await settle();
  assert.deepEqual(
    node.events,
    [`saved ${text} 0.0 ${text}`, "promote"],
    "no more than the end of recovery before a renewal is confirmed",
  );
  node.confirmAll();
  await waitForAgent("the node to open", () => node.submitted.length > 0);
  assert.deepEqual(node.events, [`saved ${text} 0.0 ${text}`, "promote", "marker", "opened"]);
  assert.deepEqual(node.holds, [node.state.current], "clients waited for it");
  node.lease.forget();
});

test("a position that may decide a failover never comes from a routine poll", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  const text = formatToken(cluster.first);
  const node = new Node(cluster, 2, { pledge: text, pointedAt: text }, { markerToken: cluster.first, timeline: 2 });
  Object.assign(node.seen, { receiver: { status: "streaming", latestEndLsn: null }, primaryConninfo: "host=a" });
  const routine: boolean[] = [];
  const { observe } = node.server;
  node.server.observe = (isRoutine = false) => {
    routine.push(isRoutine);
    return observe();
  };
  node.reconciler.kick();
  await settle();
  assert.deepEqual(routine.splice(0), [true]);
  node.apply(() => cluster.apply({ type: "handover", from: cluster.first, target: null }));
  node.reconciler.kick();
  await settle();
  assert.deepEqual(new Set(routine), new Set([false]));
});

test("a promotion that takes longer than a lease is waited for, and not taken for a restart", async () => {
  const { node } = granted();
  const { promote } = node.server;
  let turns = 0;
  node.server.promote = async (deadlineMs, parentTimeline) => {
    turns += 1;
    if (turns < 3) throw new ServerError("PROMOTION_NOT_DONE", "still in recovery");
    return promote(deadlineMs, parentTimeline);
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to open", () => node.submitted.length > 0);
  assert.deepEqual(
    node.submitted.map(({ type }) => type),
    ["opened"],
  );
  node.lease.forget();
});

test("a promotion that advances is reported to the leader and passes the liveness check", async () => {
  const { node, token } = granted();
  let advance: (() => void) | undefined;
  node.server.promote = (_deadlineMs, _parentTimeline, _newestTimeline, onProgress) => {
    advance = onProgress;
    return new Promise(() => undefined);
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew and promote", () => node.renewals.length > 0 && advance !== undefined);
  node.confirmAll();
  await waitForAgent("the lease", () => node.lease.live);
  const reported = () => node.reconciler.promotionWait;
  assert.equal(reported(), null);
  const beforeMs = node.clock.now();
  advance?.();
  assert.deepEqual([reported()?.token, reported()?.isAdvancing], [token, true]);
  assert.ok(node.reconciler.progressAtMs >= beforeMs);
  node.lease.forget();
});

test("a promotion uses the switch point from the parent's timeline and an ID above all known timelines", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  const parent = cluster.failover(1, null, 7, "0/100");
  // While this node was away.
  cluster.failover(3, parent, 8, "0/100");
  cluster.begin();
  cluster.promote(2, parent);
  cluster.grant();
  const node = new Node(cluster, 2, {}, { markerToken: parent });
  const asked: unknown[] = [];
  node.server.promote = async (_deadlineMs, parentTimeline, newestTimeline) => {
    asked.push(parentTimeline, newestTimeline);
    node.seen.inRecovery = false;
    return { timeline: 9, forkLsn: "0/100" };
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to open", () => node.submitted.length > 0);
  assert.deepEqual(asked, [7, 8]);
  node.lease.forget();
});

test("the timeline ID of a manual promotion is recorded and not reused", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  const parent = cluster.failover(1, null, 7, "0/100");
  const standby = new Node(cluster, 2, { pointedAt: formatToken(parent) }, { markerToken: parent });
  standby.heardTimeline = 8;
  standby.reconciler.kick();
  await waitForAgent("the node to write it down", () => standby.saved.newestTimeline === 8);
  cluster.begin();
  cluster.promote(2, parent);
  cluster.grant();
  const restarted = new Node(cluster, 2, { ...standby.saved }, { markerToken: parent });
  let above: number | undefined;
  restarted.server.promote = async (_deadlineMs, _parentTimeline, newestTimeline) => {
    above = newestTimeline;
    restarted.seen.inRecovery = false;
    return { timeline: 9, forkLsn: "0/100" };
  };
  restarted.reconciler.kick();
  await waitForAgent("the node to promote", () => above !== undefined);
  assert.equal(above, 8);
  restarted.lease.forget();
});

for (const [name, holder, slots, expected] of [
  ["a primary that is chosen again sends its standbys away first", 1, "answer", ["asked", "done", "promote"]],
  ["slots that do not answer keep no primary from being promoted again", 1, "hang", ["asked", "promote"]],
  ["the promotion of another node waits for no slots", 2, "answer", ["promote"]],
] as const) {
  test(name, async () => {
    const cluster = newCluster(["a", "b", "c"], leaseMs);
    const parent = cluster.failover(1, null, 7, "0/100");
    cluster.begin();
    cluster.promote(holder, parent);
    cluster.grant();
    const node = new Node(cluster, holder, { pointedAt: formatToken(parent) }, { markerToken: parent });
    const steps: string[] = [];
    node.maintainSlots = async () => {
      steps.push("asked");
      if (slots === "hang") await new Promise(() => undefined);
      // Longer than the one write to the disk that a promotion waits for anyway.
      await settle();
      await settle();
      steps.push("done");
    };
    node.server.promote = async () => {
      steps.push("promote");
      node.seen.inRecovery = false;
      return { timeline: 8, forkLsn: "0/100" };
    };
    node.reconciler.kick();
    await waitForAgent("the node to promote", () => steps.includes("promote"));
    node.lease.forget();
    assert.deepEqual(steps, expected);
  });
}

test("a standby keeps working if a full disk prevents recording a timeline", async () => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  const node = new Node(cluster, 2, { pointedAt }, { primaryConninfo: "host=elsewhere" });
  node.heardTimeline = 8;
  node.disk = Promise.reject(new Error("no space left on device"));
  node.disk.catch(() => undefined);
  node.reconciler.kick();
  await waitForAgent("the node to be pointed at its primary", () => node.events.includes("follow"));
  assert.ok(node.log.has("could not record timeline 8: no space left on device"));
});

test("a promotion that loses its lease before opening still reports its switch point", async () => {
  const { node } = granted();
  const writeMarker = node.server.writeMarker;
  node.server.writeMarker = async (marker) => {
    node.lease.forget();
    return writeMarker(marker);
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to tell", () => node.submitted.length > 0);
  assert.deepEqual(
    node.submitted.map(({ type }) => type),
    ["marked"],
  );
  assert.equal(node.supervisor.writable, false);
});

test("a veto forgets the token, is recorded, and expires the lease before releasing it", async () => {
  const { node, text } = granted();
  node.veto = "no";
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  // A confirmation that comes in while the word is being expired.
  const late = node.renewals.at(-1) ?? { token: node.state.current as Token, stampNs: "1000000000" };
  await waitForAgent("the node to release", () => node.events.includes("release"));
  node.lease.confirmed(late.token, late.stampNs);
  await settle();
  assert.deepEqual(node.events, [`saved 0.0 0.0 ${text}`, "expired", "release"]);
  assert.deepEqual(node.holds, [], "nobody was made to wait for it");
  assert.equal(node.supervisor.deadlineMs, 0);
});

test("a node whose release may still commit never holds the token again, even after a restart", async () => {
  const { node, text } = granted();
  node.veto = "no";
  node.outcome = { ok: false, code: "timeout", message: "it may still be committed" };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to release", () => node.events.includes("release"));
  node.veto = null;
  node.reconciler.kick();
  await waitForAgent(
    "the node to release again",
    () => node.events.filter((event) => event === "release").length === 2,
  );
  assert.equal(node.lease.token, null);
  const next = new Node(node.cluster, 2, node.saved);
  next.reconciler.kick();
  await waitForAgent("the restarted agent to release", () => next.events.includes("release"));
  assert.equal(next.supervisor.names().includes("token"), false, "and does not even take the token");
  assert.equal(next.saved.promotedUnder, text);
});

test("a server that dies between grant and promotion renounces the token durably", async () => {
  const { node, token, text } = granted();
  node.reconciler.serverDied();
  await node.record.renounce(token);
  assert.equal(node.saved.promotedUnder, text);
  const next = new Node(node.cluster, 2, node.saved);
  next.reconciler.kick();
  await waitForAgent("the restarted agent to act", () => next.submitted.length > 0);
  assert.equal(next.submitted[0]?.type, "release");
  assert.equal(next.lease.token, null);
});

test("a pledged node knows its branch after a restart, even if its server rejects connections", async () => {
  const cluster = steadyCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  cluster.begin();
  // It was copied from a primary that had been promoted anew since the copy was asked for.
  const node = new Node(cluster, 2, { pointedAt: formatToken(cluster.first) }, { markerToken: second, timeline: 3 });
  node.reconciler.kick();
  await waitForAgent("the pledge", () => node.reports.length > 0);
  assert.equal(node.saved.pointedAt, formatToken(second));
});

test("concurrent updates of the node's durable state are both kept", async () => {
  const { node, token, text } = granted();
  node.apply((cluster) => cluster.begin());
  node.reconciler.kick();
  await settle();
  await node.record.renounce(token);
  await waitForAgent("the pledge", () => node.reports.length > 0);
  const current = node.state.current as Token;
  assert.equal(node.saved.pledge, `${current.term}.${current.index}`);
  assert.equal(node.saved.promotedUnder, text);
});

for (const [sqlState, reason] of [
  ["54000", /wraparound.*ROLLBACK PREPARED.*VACUUM/],
  ["55P03", /lock on a system catalog.*ROLLBACK PREPARED/],
] as const) {
  test(`a marker that fails with ${sqlState} allows repairs and is retried until the server opens`, async () => {
    const { node, token } = granted();
    const { writeMarker } = node.server;
    node.server.writeMarker = () => Promise.reject(new ServerError("SERVER_STATEMENT", "failed", { sqlState }));
    await retryUntil(node, () => node.reconciler.promotionWait !== null);
    assert.deepEqual(node.reconciler.promotionWait?.token, token);
    assert.match(node.reconciler.promotionWait?.reason ?? "", reason);
    assert.ok(node.events.includes("repair allowed"));
    assert.equal(node.supervisor.writable, false);
    node.server.writeMarker = writeMarker;
    await retryUntil(node, () => node.supervisor.writable);
    assert.equal(node.reconciler.promotionWait, null);
  });
}

test("a blocked holder stops reporting its wait when its own server fails", async () => {
  const { node } = granted();
  let sqlState = "54000";
  node.server.writeMarker = () => Promise.reject(new ServerError("SERVER_STATEMENT", "failed", { sqlState }));
  await retryUntil(node, () => node.reconciler.promotionWait !== null);
  sqlState = "53100";
  await retryUntil(node, () => node.reconciler.promotionWait === null);
  assert.equal(node.events.filter((event) => event === "repair allowed").length, 1);
});

async function retryUntil(node: Node, condition: () => boolean): Promise<void> {
  await waitForAgent(String(condition), () => {
    if (condition()) return true;
    node.confirmAll();
    node.reconciler.kick();
    return false;
  });
}

test("F13: a failover that begins while the pre_promote hook runs leaves the server in recovery", async () => {
  const { node, token } = granted();
  node.whileHookRuns = () => {
    node.apply((cluster) => cluster.begin());
    node.lease.forget();
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the hook to run", () => node.state.phase.kind === "recruit");
  await settle();
  assert.equal(node.events.includes("promote"), false);
  assert.notEqual(node.saved.promotedUnder, `${token.term}.${token.index}`);
});

test("a primary is stopped even if its supervisor does not answer", async () => {
  const { node } = await primary();
  node.apply((cluster) => cluster.failover(1, null, 3, "0/400"));
  node.supervisor.failNext.set("expire", new Error("the supervisor did not answer"));
  node.reconciler.kick();
  await waitForAgent("the server to stop", () => node.stops.length > 0);
  assert.deepEqual(node.stops, ["immediate"]);
  assert.equal(node.lease.token, null);
});

test("a switchover with an unresponsive supervisor stops the server and proposes no release", async () => {
  const { node, token } = await primary();
  node.hear(1, "0/280");
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  node.supervisor.failNext.set("expire", new Error("the supervisor did not answer"));
  node.reconciler.kick();
  await waitForAgent("the server to stop", () => node.stops.length > 0);
  await settle();
  assert.deepEqual(node.stops, ["fast"]);
  assert.equal(bodyOfType(node.submitted, "release"), undefined);
});

test("a switchover forgets the token and expires the lease before the shutdown and release", async () => {
  const { node, token } = await primary();
  assert.deepEqual(node.toldAfterStops.splice(0), [[]], "the others have heard that it was about to open");
  node.hear(1, "0/280");
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  node.reconciler.kick();
  await waitForAgent("the node to release", () => node.events.includes("release"));
  assert.deepEqual(node.events, ["expired", "release"]);
  assert.deepEqual(node.ends, ["0/300"], "the standbys are told how far to replay");
  assert.deepEqual(node.stops, ["fast"]);
  assert.deepEqual(node.toldAfterStops, [["fast"]], "the next primary hears of the stop at once");
  assert.equal(node.lease.token, null);
  assert.equal(bodyOfType(node.submitted, "release")?.shutdownLsn, "0/300");
});

test("a switchover canceled during the checkpoint does not stop the primary", async () => {
  const { node, token } = await primary();
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  node.server.checkpoint = async () => {
    node.apply((cluster) => cluster.apply({ type: "cancelHandover", from: token, text: "given up" }));
    node.reconciler.stateChanged();
    return "0/280";
  };
  node.reconciler.kick();
  await waitForAgent("the node to notice", () => node.log.has("was canceled before"));
  await settle();
  assert.deepEqual(node.stops, []);
  assert.ok(node.supervisor.writable, "it goes on as primary");
  node.lease.forget();
});

test("a primary stops waiting for a slow checkpoint when the switchover is canceled", async () => {
  const { node, token } = await primary();
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  let isWriting = false;
  node.server.checkpoint = () => {
    isWriting = true;
    return new Promise(() => undefined);
  };
  node.reconciler.kick();
  await waitForAgent("the node to write its checkpoint", () => isWriting);
  node.apply((cluster) => cluster.apply({ type: "cancelHandover", from: token, text: "given up" }));
  node.reconciler.stateChanged();
  await waitForAgent("the node to notice", () => node.log.has("was canceled before"));
  assert.deepEqual(node.stops, []);
  node.lease.forget();
});

test("a primary writes a checkpoint before fencing itself, and notices a cancellation meanwhile", async () => {
  const { node, token } = await primary();
  node.hear(1, "0/280");
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  node.onCheckpoint = () => {
    assert.ok(node.supervisor.writable, "it still serves");
    node.apply((cluster) => cluster.apply({ type: "cancelHandover", from: token, text: "given up" }));
    node.reconciler.stateChanged();
  };
  node.reconciler.kick();
  await waitForAgent("the node to notice", () => node.log.has("was canceled before"));
  await settle();
  assert.deepEqual(node.stops, []);
  assert.ok(node.supervisor.writable, "it goes on as primary");
  node.lease.forget();
});

test("a stalled subscriber does not block a switchover, and member standbys stay connected", async () => {
  const { node, token } = await primary();
  node.seen.standbys = [
    { pid: 11, slotName: "pg_replica_1_1_4" },
    { pid: 12, slotName: "debezium" },
  ];
  node.isHeldUp = true;
  node.hear(1, "0/280");
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  const { now } = performance;
  node.reconciler.kick();
  await waitForAgent("the node to stop", () => node.stops.length > 0);
  try {
    const base = now.call(performance);
    performance.now = () => base + 3000;
    await waitForAgent("the node to be shut down", () => bodyOfType(node.submitted, "release") !== undefined);
  } finally {
    performance.now = now;
  }
  assert.deepEqual([node.ended, node.stops], [[12], ["fast"]]);
});

test("F24: a primary does not stop for a candidate that has not replayed its checkpoint, and gives the switchover up", async () => {
  const { node, token } = await primary();
  node.apply((cluster) => cluster.apply({ type: "settings", leaseMs: 500 }));
  node.apply((cluster) => cluster.apply({ type: "handover", from: token, target: 1 }));
  node.hear(1, "0/27F");
  const { now } = performance;
  try {
    const base = now.call(performance);
    let aheadMs = 0;
    performance.now = () => base + aheadMs;
    node.reconciler.kick();
    await settle();
    assert.deepEqual(node.submitted.slice(1), [], "it waits a while");
    aheadMs = 6000;
    node.hear(1, "0/27F");
    await waitForAgent("the node to give up", () => bodyOfType(node.submitted, "cancelHandover") !== undefined);
  } finally {
    performance.now = now;
  }
  assert.match(
    bodyOfType(node.submitted, "cancelHandover")?.text ?? "",
    /a has replayed up to 0\/27F but has not reached 0\/280/,
  );
  assert.deepEqual(node.stops, []);
  assert.ok(node.supervisor.writable, "it goes on as primary");
  node.lease.forget();
});

test("a standby still reports that it has followed a primary after a promotion that wrote no marker", async () => {
  const cluster = steadyCluster();
  const text = `${cluster.first.term}.${cluster.first.index}`;
  const receiver = { status: "streaming", latestEndLsn: "0/100" } as ServerObservation["receiver"];
  const node = new Node(cluster, 3, { pointedAt: text }, { receiver, markerToken: cluster.first });
  node.reconciler.kick();
  await settle();
  const begin = () => {
    node.apply(() => cluster.begin());
    node.reconciler.kick();
    return waitForAgent("the pledge", () => node.reports.length > 0).then(() => node.reports.splice(0)[0]);
  };
  const followed = (report: Report | undefined) => report?.kind === "position" && report.followedSinceStart;
  assert.equal(followed(await begin()), true);
  node.apply(() => {
    cluster.promote(2, cluster.first);
    cluster.grant();
  });
  assert.equal(followed(await begin()), true);
  cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.opened(3, "0/100");
  assert.equal(followed(await begin()), false, "of that one it has nothing");
});

test("a server that becomes unresponsive after its promotion is not opened until it is healthy", async () => {
  const { node, text } = granted();
  const { promote } = node.server;
  node.server.promote = async () => {
    node.seen.inRecovery = false;
    node.unhealthy = "no new connection was answered within 15000 ms";
    return { timeline: 2, forkLsn: "0/100" };
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to log the reason", () =>
    node.log.has("not opening this server as primary: no new connection"),
  );
  assert.equal(node.supervisor.open, false);
  node.seen.markerToken = parseToken(text);
  node.server.promote = promote;
  node.unhealthy = null;
  node.reconciler.kick();
  await waitForAgent("the node to open", () => bodyOfType(node.submitted, "opened") !== undefined);
  node.lease.forget();
});

/** Node 2 follows node 1, whose server has ended; the next failover has begun. */
function orphaned(seen: Partial<ServerObservation>): { node: Node; text: string } {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  const token = cluster.begin();
  const node = new Node(cluster, 2, {}, { markerToken: cluster.first, ...seen });
  node.server.pledge = async () => {
    node.events.push("receiver ended");
    return { lsn: "0/300", timeline: 1, markerToken: cluster.first, lastPrimaryLsn: null };
  };
  return { node, text: `${token.term}.${token.index}` };
}

function reportedLsns({ reports }: Node): readonly string[] {
  return reports.map((report) => (report.kind === "position" ? report.lsn : report.kind));
}

test("a standby is re-evaluated if it receives more WAL from the old primary while changing upstream", async () => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  cluster.failover(3, cluster.first, 3, "0/100");
  const received = { primaryConninfo: "host=old", markerToken: cluster.first, receiveLsn: "0/100", timeline: 2 };
  const node = new Node(cluster, 2, { pointedAt }, received);
  node.server.follow = async ({ receivedLsn, forks }) => {
    assert.deepEqual([receivedLsn, forks], ["0/100", [{ lsn: "0/100", from: 2, to: 3 }]]);
    Object.assign(node.seen, { primaryConninfo: "", receiveLsn: "0/180", replayLsn: "0/180" });
    throw new ServerError("NOT_POINTED", "more came");
  };
  // The server still has an upstream after this pledge, as if somebody had restored the setting.
  node.reconciler.kick();
  await waitForAgent("the node to pledge", () => node.reconciler.pledger.pledgedFor !== null);
  node.reconciler.kick();
  await waitForAgent("the node to decline to follow", () => node.log.has("more came"));
  node.reconciler.kick();
  await waitForAgent("the node to be rewound", () => node.serverStatus.rejoining);
  assert.equal(node.saved.pointedAt, pointedAt);
  assert.ok(node.log.has("past 0/100 where"));
});

test("a standby that still uses the old primary's slot after a failed reload is pointed again", async () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const node = new Node(cluster, 2, { pointedAt: formatToken(first) }, { markerToken: first, timeline: 2 });
  let failures = 0;
  node.server.follow = async (target) => {
    if (failures-- > 0) throw new ServerError("SERVER_STATE", "the reload was rejected");
    Object.assign(node.seen, { primaryConninfo: receiverConninfo(target), primarySlotName: target.slotName });
  };
  const changesSlot = (from: string | null) => () => {
    node.reconciler.kick();
    return node.seen.primarySlotName !== from;
  };
  await waitForAgent("the node to follow the first primary", changesSlot(""));
  cluster.apply({ type: "release", token: first, shutdownLsn: null, text: "" });
  cluster.failover(1, first, 3, "0/100");
  node.state = cluster.state;
  failures = 1;
  await waitForAgent("the node to use the slot of the new promotion", changesSlot(node.seen.primarySlotName));
  assert.ok(node.log.has("the reload was rejected"));
});

test("a standby is given all switch points on its path, unless the primary has removed that WAL", async () => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  const second = cluster.failover(3, cluster.first, 3, "0/100");
  cluster.failover(3, second, 4, "0/180");
  for (const [oldestLsn, expected] of [
    ["0/10", ["2 to 3 at 0/100", "3 to 4 at 0/180"]],
    ["0/900", []],
  ] as const) {
    const node = new Node(cluster, 2, { pointedAt }, { markerToken: cluster.first, timeline: 2 });
    node.oldestLsn = oldestLsn;
    let told: string[] | undefined;
    node.server.follow = async ({ forks }) => {
      told = forks?.map(({ lsn, from, to }) => `${from} to ${to} at ${lsn}`);
    };
    node.reconciler.kick();
    await waitForAgent("the node to follow", () => told !== undefined);
    assert.deepEqual(told, expected);
  }
});

test("a standby with stalled replay proceeds to the pledge, which unblocks it", async () => {
  const { node } = orphaned({ replayLsn: "0/100", receiveLsn: "0/200", replayDone: false });
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  assert.deepEqual(reportedLsns(node), ["0/300"]);
});

test("if the WAL ends inside a record, the receiver is stopped and the pledge's proof decides", async () => {
  const { node, text } = orphaned({ replayLsn: "0/100", receiveLsn: "0/200", replayDone: true });
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  assert.deepEqual(reportedLsns(node), ["0/300"]);
  assert.ok(node.events.includes("receiver ended"));
  assert.equal(node.saved.pledge, text);
});

test("an unproven pledge is reported so that the leader does not wait forever", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  cluster.failover(1, null, 2, "0/100");
  cluster.begin();
  const node = new Node(cluster, 2);
  node.server.pledge = () => Promise.reject(new ServerError("PLEDGE_NOT_PROVEN", "the receiver did not end"));
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  const [report] = node.reports;
  assert.equal(report?.kind, "unable");
  assert.match(report?.kind === "unable" ? report.why : "", /receiver did not end/);
});

test("a manually promoted server reports the position at which it diverged", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  const first = cluster.failover(1, null, 2, "0/100");
  cluster.begin();
  const node = new Node(cluster, 2, { pointedAt: `${first.term}.${first.index}` }, { markerToken: first });
  node.server.pledge = async () => ({ lsn: "0/900", timeline: 3, markerToken: first, lastPrimaryLsn: null });
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  const [report] = node.reports;
  assert.match(report?.kind === "unable" ? report.why : "", /on timeline 3, .* promoted by hand/, "it can not be told");
  const told = new Node(cluster, 2, { pointedAt: formatToken(first) }, { markerToken: first });
  Object.assign(told.server, { pledge: node.server.pledge });
  told.server.leftTimelineAt = (timeline, earlier) => (timeline === 3 && earlier === 2 ? "0/800" : null);
  told.reconciler.kick();
  await waitForAgent("the node to report its position", () => told.reports.length > 0);
  const [position] = told.reports;
  assert.deepEqual(position?.kind === "position" && [position.lsn, position.timeline], ["0/800", 2]);
});

test("F13: a standby that leaves recovery between two polls is polled again and stopped", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  cluster.failover(1, null, 2, "0/100");
  const node = new Node(cluster, 2);
  node.reconciler.kick();
  await settle();
  // A promotion that was given up ends after all, and the next failover begins at the same time.
  node.apply(() => cluster.begin());
  node.seen.inRecovery = false;
  node.server.pledge = () => Promise.reject(new ServerError("SERVER_STATE", "the server is not in recovery"));
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  await settle();
  node.reconciler.kick();
  await waitForAgent("the node to stop the server", () => node.stops.length > 0);
  assert.deepEqual(node.stops, ["immediate"]);
});

test("the agent of a dead server does not repeat the position that it reported before", async () => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  cluster.failover(1, null, 2, "0/100");
  cluster.begin();
  const node = new Node(cluster, 2);
  node.reconciler.kick();
  await waitForAgent("the node to report", () => node.reports.length > 0);
  node.reconciler.serverDied();
  await settle();
  node.reconciler.pledger.repeatReport();
  assert.deepEqual(
    node.reports.map(({ kind }) => kind),
    ["position", "unable"],
  );
});

test("an agent that restarts beside a healthy primary only resumes the renewals", async () => {
  const { node, token } = await primary();
  node.lease.forget();
  const again = new Node(node.cluster, 2, node.saved, { inRecovery: false, timeline: 2 });
  Object.assign(again.supervisor, { token, deadlineMs: 61_000, open: true });
  again.reconciler.kick();
  await waitForAgent("the node to renew", () => again.renewals.length > 0);
  await settle();
  assert.deepEqual(again.events, []);
  assert.deepEqual(again.stops, []);
  assert.ok(again.supervisor.writable);
  again.lease.forget();
});

/** Node 2 of three in quorum mode was chosen and granted, and its lease is live. */
async function quorumGranted() {
  const cluster = quorumCluster();
  const { first } = cluster;
  cluster.begin();
  const token = cluster.promote(2, first);
  cluster.grant();
  const node = new Node(cluster, 2, {}, { markerToken: first });
  node.flushed = false;
  const { observe } = node.server;
  const pollsAfter: Array<string | undefined> = [];
  node.server.observe = () => {
    pollsAfter.push(node.events.at(-1));
    return observe();
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to tell its fork", () => bodyOfType(node.submitted, "marked") !== undefined);
  return { node, token, first, pollsAfter, text: `${token.term}.${token.index}` };
}

test("in quorum mode the standby list is set before the promotion, and the marker is written at once without opening", async () => {
  const { node, text, pollsAfter } = await quorumGranted();
  const promotion = ["list 1 of 1 3", `saved ${text} 0.0 ${text}`, "promote"];
  assert.deepEqual(node.events, [...promotion, "marker", "marked"]);
  assert.ok(!pollsAfter.includes("promote"), "the marker has waited for a poll");
  assert.equal(node.supervisor.writable, false);
  node.lease.forget();
});

test("F8: in quorum mode a server opens only when the standbys have a record that was written under its list", async () => {
  const { node, token } = await quorumGranted();
  node.apply((cluster) => cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/100" }));
  node.seen.markerToken = token;
  node.events.length = 0;
  node.reconciler.kick();
  await waitForAgent("the node to write a record", () => node.events.includes("record"));
  await settle();
  assert.deepEqual(node.events, ["record"]);
  assert.equal(node.supervisor.writable, false);
  node.flushed = true;
  node.reconciler.kick();
  await waitForAgent("the node to open", () => bodyOfType(node.submitted, "opened") !== undefined);
  assert.deepEqual(node.events, ["record", "saved 1.12 0.0 1.12", "opened"], "one record is enough");
  assert.ok(node.supervisor.writable);
  node.apply((cluster) => cluster.opened(3, "0/100"));
  await settle();
  // Somebody writes the configuration files anew.
  for (const lost of [{ synchronousStandbyNames: "" }, { requiredStandbys: 0 }]) {
    node.events.length = 0;
    Object.assign(node.seen, lost);
    for (const _ of [1, 2]) {
      node.reconciler.kick();
      await settle();
    }
    await waitForAgent("the node to set its list again", () => node.events.length > 0);
    assert.deepEqual(node.events, ["list 1 of 1 3"]);
  }
  node.lease.forget();
});

test("the server opens right after its proof, but is polled again before a retry", async () => {
  const { node, token, pollsAfter } = await quorumGranted();
  node.apply((cluster) => cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/100" }));
  node.seen.markerToken = token;
  node.server.isFlushedBy = async () => {
    node.events.push("proven");
    node.unhealthy = "it hangs";
    return true;
  };
  node.reconciler.kick();
  await waitForAgent("the node to try to open", () => node.log.has("not opening this server"));
  assert.ok(!pollsAfter.includes("proven"));
  node.unhealthy = null;
  node.reconciler.kick();
  await waitForAgent("the node to open", () => bodyOfType(node.submitted, "opened") !== undefined);
  assert.ok(pollsAfter.includes("proven"));
  node.lease.forget();
});

test("a node is not promoted if its synchronous standby list cannot be proven", async () => {
  const cluster = quorumCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  const node = new Node(cluster, 2, {}, { markerToken: cluster.first });
  node.server.setSyncList = () => Promise.reject(new ServerError("SYNC_LIST_NOT_PROVEN", "the checkpointer is frozen"));
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to log the reason", () =>
    node.log.lines.some((line) => line.includes("the checkpointer is frozen")),
  );
  assert.deepEqual(node.events, []);
  node.lease.forget();
});

test("in quorum mode a server whose extension was dropped is promoted before its list can be proven", async () => {
  const cluster = quorumCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  const node = new Node(cluster, 2, {}, { markerToken: null });
  const { setSyncList } = node.server;
  node.server.setSyncList = async (list, deadlineMs) => {
    if (node.seen.inRecovery) throw new ServerError("SERVER_STATEMENT", "there is no such function");
    await setSyncList(list, deadlineMs);
  };
  node.reconciler.kick();
  await waitForAgent("the node to renew", () => node.renewals.length > 0);
  node.confirmAll();
  await waitForAgent("the node to set its list", () => node.events.includes("list 1 of 1 3"));
  assert.ok(node.events.indexOf("promote") < node.events.indexOf("list 1 of 1 3"), node.events.join(", "));
  await waitForAgent("the node to tell its fork", () => node.events.includes("marked"));
  assert.ok(node.events.indexOf("list 1 of 1 3") < node.events.indexOf("marker"), node.events.join(", "));
  node.lease.forget();
});

test("F3: a set change is settled with the position of a record that the new set has", async () => {
  const { node, token } = await quorumGranted();
  node.flushed = true;
  node.apply((cluster) => cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/100" }));
  node.seen.markerToken = token;
  node.reconciler.kick();
  await waitForAgent("the node to open", () => bodyOfType(node.submitted, "opened") !== undefined);
  node.apply((cluster) => {
    cluster.opened(3, "0/100");
    beginSet(cluster, [2, 3], 1);
  });
  node.events.length = 0;
  node.reconciler.kick();
  await waitForAgent("the node to settle", () => bodyOfType(node.submitted, "settleSetChange") !== undefined);
  assert.deepEqual(node.events.slice(0, 3), ["list 1 of 3", "record", "settleSetChange"]);
  const { version, lsn } = bodyOfType(node.submitted, "settleSetChange") ?? {};
  assert.deepEqual({ version, lsn }, { version: node.state.durability.version, lsn: "0/250" });
  node.lease.forget();
});

test("the primary clears a leftover synchronous standby list in asynchronous mode", async () => {
  for (const left of [{ synchronousStandbyNames: "ANY 1 (pg_replica_1)" }, { requiredStandbys: 1 }]) {
    const { node } = await primary();
    Object.assign(node.seen, left);
    node.reconciler.kick();
    await waitForAgent("the node to act", () => node.events.length > 0);
    assert.deepEqual(node.events, ["list 0 of "]);
    node.lease.forget();
  }
});

test("a node with an unfinished rejoin reports that it is rejoining instead of a position", async () => {
  const cluster = quorumCluster();
  const current = cluster.begin();
  const rejoin = `${current.term}.${current.index - 1}`;
  const older = new Node(cluster, 3, { rejoin }, { markerToken: cluster.first });
  older.reconciler.kick();
  await waitForAgent("the node to report", () => older.reports.length > 0);
  assert.deepEqual(older.reports, [{ kind: "rejoining" }]);
  const { first } = cluster;
  const complete = new Node(cluster, 3, { rejoin: `${first.term}.${first.index}` }, { markerToken: first });
  complete.reconciler.kick();
  await waitForAgent("the node to report", () => complete.reports.length > 0);
  assert.equal(complete.reports[0]?.kind, "position");
  assert.equal(complete.saved.rejoin, "0.0", "written down for a time when its server can not be asked");
});

test("a node that rejects connections reports the end of its WAL once no more can arrive", async () => {
  const cluster = steadyCluster();
  const current = cluster.begin();
  const pointedAt = formatToken(cluster.first);
  const rests = { inRecovery: true, replayDone: true, replayLsn: "0/150", timeline: 2, markerToken: null };
  const closed = { reachable: false, rejecting: true, why: "starting", ...rests };
  const node = new Node(cluster, 2, { pointedAt }, { ...closed, primaryConninfo: "host=a" });
  node.reconciler.kick();
  await waitForAgent("the node to answer", () => node.reports.length > 0);
  assert.deepEqual([node.events, node.reports[0]?.kind], [["follow nobody by file"], "unable"]);
  node.seen.primaryConninfo = "";
  await settle();
  node.reconciler.kick();
  await waitForAgent("the node to answer again", () => node.reports.length > 1);
  const [, report] = node.reports;
  assert.ok(report?.kind === "position");
  assert.deepEqual([report.token, report.lsn, report.timeline], [cluster.first, "0/150", 2]);
  assert.equal(node.saved.pledge, formatToken(current));
});

test("a standby whose receiver is stuck at the switch point is restarted", async (t) => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  const receiver = { status: "waiting", latestEndLsn: null };
  const seen = { receiver, primaryConninfo: "host=a", receiveLsn: "0/180", replayLsn: "0/100" };
  const node = new Node(cluster, 2, { pointedAt }, seen);
  node.server.follow = async () => undefined;
  const check = async (laterMs: number) => {
    const nowMs = performance.now() + laterMs;
    t.mock.method(performance, "now", () => nowMs);
    node.reconciler.kick();
    await settle();
    t.mock.restoreAll();
  };
  await check(0);
  await check(4000);
  assert.deepEqual(node.stops, [], "it replays");
  node.seen.replayLsn = "0/180";
  await check(4000);
  await check(7001);
  await waitForAgent("the node to stop its server", () => node.stops.length > 0);
  assert.deepEqual([node.intents[0]?.method, node.intents[0]?.unpromotedOn], ["restart", 1]);
});

test("a standby that stays past its primary's switch point is stopped to be rewound", async (t) => {
  const cluster = steadyCluster();
  const token = cluster.failover(3, cluster.first, 3, "0/200");
  const seen = { primaryConninfo: "host=c", timeline: 2, replayLsn: "0/300" };
  const node = new Node(cluster, 2, { pointedAt: formatToken(token) }, seen);
  node.server.follow = async () => undefined;
  node.reconciler.kick();
  await settle();
  assert.deepEqual(node.stops, []);
  const laterMs = performance.now() + 3001;
  t.mock.method(performance, "now", () => laterMs);
  node.reconciler.kick();
  await settle();
  t.mock.restoreAll();
  await waitForAgent("the node to stop its server", () => node.stops.length > 0);
  assert.equal(node.intents[0]?.method, "rewind");
});

test("a standby is not re-cloned while an archive supplies the WAL that its primary lacks", async (t) => {
  const cluster = steadyCluster();
  const node = new Node(cluster, 2, { pointedAt: formatToken(cluster.first) }, { primaryConninfo: "host=a" });
  node.hearChecks();
  node.oldestLsn = "0/900";
  node.server.follow = async () => undefined;
  let nowMs = performance.now();
  t.mock.method(performance, "now", () => nowMs);
  const pollAt = async (replayLsn: string) => {
    node.seen.replayLsn = replayLsn;
    node.reconciler.kick();
    await settle();
    nowMs += 3000;
  };
  for (const replayLsn of ["0/100", "0/200", "0/300", "0/400"]) await pollAt(replayLsn);
  assert.equal(node.intents.length, 0);
  node.seen.replayDone = false;
  for (let check = 0; check < 30; check += 1) await pollAt("0/400");
  assert.equal(node.intents.length, 0, "a reader holds up replay");
  node.seen.readsArchive = true;
  node.seen.waitsForArchive = true;
  for (let check = 0; check < 10; check += 1) await pollAt("0/500");
  assert.equal(node.intents.length, 0, "the archive is slow");
  node.seen.waitsForArchive = false;
  node.seen.replayDone = true;
  await pollAt("0/500");
  t.mock.restoreAll();
  await waitForAgent("the node to stop its server", () => node.stops.length > 0);
  assert.equal(node.intents[0]?.method, "rebuild");
});

test("a server that fails at every start is re-cloned on request before the next start", async () => {
  const cluster = steadyCluster();
  const node = new Node(cluster, 2, { pointedAt: formatToken(cluster.first) });
  node.reconciler.serverDied();
  node.reconciler.recloneServer();
  await waitForAgent("the node to ask for the copy", () => node.intents.length > 0);
  assert.equal(node.intents[0]?.method, "rebuild");
  assert.equal(node.serverStatus.rejoining, true);
});

test("a lease from an earlier boot is not released until it must have expired", async () => {
  const cluster = steadyCluster();
  const promotedUnder = formatToken(cluster.first);
  for (const promotedIn of ["another", ""]) {
    const node = new Node(cluster, 1, { promotedUnder, promotedIn }, { markerToken: cluster.first });
    node.reconciler.kick();
    await settle();
    assert.equal(node.events.includes("release"), promotedIn === "", promotedIn);
  }
});

test("a vote-only agent reports no position during a clone and changes nothing", async () => {
  const cluster = quorumCluster();
  const node = new Node(cluster, 3, {}, { markerToken: cluster.first }, "", true);
  node.server.observe = () => Promise.reject(new Error("there is no server"));
  node.reconciler.kick();
  await settle();
  assert.deepEqual(node.reports, [], "nobody asks");
  node.apply((one) => one.begin());
  for (const kick of [() => node.reconciler.kick(), () => node.reconciler.regularKick()]) {
    node.reports.length = 0;
    kick();
    await waitForAgent("the node to answer", () => node.reports.length > 0);
    assert.deepEqual(node.reports, [{ kind: "rejoining" }]);
  }
  assert.deepEqual([node.events, node.stops, node.log.lines], [[], [], []]);
  assert.equal(node.unfit(), "the local server is gone");
});

test("a node with a new identity stops streaming under the old one before it follows the primary", async () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const left = { primaryConninfo: "", replayDone: true };
  const streaming = { primaryConninfo: "host=a application_name=pg_replica_9", replayDone: false, markerToken: first };
  const node = new Node(cluster, 2, {}, streaming);
  node.server.pledge = async () => {
    node.events.push("pledge");
    Object.assign(node.seen, left);
    return { lsn: "0/100", timeline: 2, markerToken: first, lastPrimaryLsn: null };
  };
  node.reconciler.kick();
  await waitForAgent("the node to leave", () => node.events.includes("pledge"));
  assert.ok(!node.events.includes("follow"));
  await settle();
  node.reconciler.kick();
  await waitForAgent("the node to follow", () => node.events.includes("follow"));
});

test("a standby that rejects connections is attached and detached through its configuration file", async () => {
  const cluster = steadyCluster();
  const closed = { reachable: false, rejecting: true, why: "not yet accepting connections", inRecovery: null };
  const node = new Node(
    cluster,
    2,
    { pointedAt: formatToken(cluster.first) },
    { ...closed, primaryConninfo: "host=a" },
  );
  node.reconciler.kick();
  await waitForAgent("the node to be pointed at the primary", () => node.events.length > 0);
  node.apply((one) => one.begin());
  node.reconciler.kick();
  await waitForAgent("the node to answer the recruit", () => node.reports.length > 0);
  const { term, index } = cluster.first;
  assert.deepEqual(node.events, [`follow pg_replica_2_${term}_${index} by file`, "follow nobody by file"]);
  assert.deepEqual(node.reports, [{ kind: "unable", why: closed.why }]);
});

test("a standby is reconfigured only when its primary's connection details change", async () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  const conninfo = { primaryConninfo: "host=a", markerToken: first };
  const node = new Node(cluster, 2, { pointedAt: formatToken(first) }, conninfo);
  const dsns: string[] = [];
  let canBeSet = true;
  node.server.follow = async (target) => {
    dsns.push(target.dsn);
    if (!canBeSet) return;
    node.seen.primaryConninfo = receiverConninfo(target);
    node.seen.primarySlotName = target.slotName;
  };
  const check = async () => {
    node.reconciler.kick();
    await settle();
    await settle();
  };
  await check();
  await check();
  assert.equal(dsns.length, 1, "an agent that has just started does not know how it was pointed");
  const members = node.state.members.map((member) => ({ ...member, dsn: `${member.dsn} user=replicator` }));
  node.state = { ...node.state, members };
  await check();
  assert.deepEqual([dsns.length, dsns.at(-1)?.endsWith("user=replicator")], [2, true]);
  await check();
  assert.equal(dsns.length, 2);
  // By an operator, or by a tool that writes postgresql.auto.conf anew.
  node.seen.primaryConninfo = "host=elsewhere";
  await check();
  assert.equal(dsns.length, 3);
  await check();
  canBeSet = false;
  node.seen.primarySlotName = "another";
  await check();
  await check();
  assert.equal(dsns.length, 4, "what can not be set back, or is not in force yet, is not set again and again");
});

test("a standby gets the primary's addresses, which are refreshed when streaming stops", async () => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  const node = new Node(cluster, 2, { pointedAt }, { primaryConninfo: "host=a hostaddr=10.0.0.1" });
  const told: unknown[] = [];
  node.server.follow = async ({ addresses }) => void told.push(addresses);
  const streams = { status: "streaming", latestEndLsn: null };
  const check = async (receiver: typeof streams | null, ...addresses: string[]) => {
    told.length = 0;
    Object.assign(node.seen, { receiver });
    node.addresses = addresses.length === 0 ? null : addresses;
    node.reconciler.kick();
    await settle();
    await settle();
    return told;
  };
  for (const receiver of [streams, null]) {
    assert.deepEqual(await check(receiver), [], "the address that it was given by an agent before is not taken away");
  }
  assert.deepEqual(await check(streams, "10.0.0.1"), [["10.0.0.1"]]);
  assert.deepEqual(await check(streams, "10.0.0.2"), []);
  assert.deepEqual(await check(null, "10.0.0.1"), []);
  assert.deepEqual(await check(null, "10.0.0.2", "fd00::2"), [["10.0.0.2", "fd00::2"]]);
  assert.deepEqual(await check(null, "fd00::2", "10.0.0.2"), [], "a DNS gives them in another order each time");
});

test("a standby keeps its upstream while it has a newer marker than its agent's log", async () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const seen = { primaryConninfo: "host=c", markerToken: { term: first.term + 1, index: first.index + 9 } };
  const node = new Node(cluster, 2, { pointedAt: formatToken(first) }, seen);
  node.reconciler.kick();
  await settle();
  await settle();
  assert.deepEqual(node.events, []);
  node.seen.markerToken = first;
  node.reconciler.kick();
  await waitForAgent("the node to follow the primary", () => node.events.includes("follow"));
});

test("a standby reads its archive only while nobody else has its WAL", async () => {
  const cluster = steadyCluster();
  const pointedAt = formatToken(cluster.first);
  const node = new Node(cluster, 2, { pointedAt }, { primaryConninfo: "host=a", timeline: 2 });
  const archives: unknown[] = [];
  node.server.follow = async ({ archive }) => void archives.push(archive);
  const check = async () => {
    archives.length = 0;
    node.reconciler.kick();
    await settle();
    await settle();
    return archives;
  };
  assert.deepEqual(await check(), [false]);
  assert.deepEqual(await check(), []);
  node.oldestLsn = "0/900";
  assert.deepEqual(await check(), [true]);
  node.oldestLsn = "0/10";
  assert.deepEqual(await check(), [], "it does not stream yet");
  node.seen.receiver = { status: "streaming", latestEndLsn: null };
  assert.deepEqual(await check(), [false]);
  assert.deepEqual(await check(), []);
  node.seen.readsArchive = true;
  assert.deepEqual(await check(), [false], "somebody has set one");
});

test("a server is restarted if replay hangs in a restore_command that has been disabled", async () => {
  const { now } = performance;
  let aheadMs = 0;
  performance.now = () => now.call(performance) + aheadMs;
  try {
    const node = new Node(steadyCluster(), 2, {}, { waitsForArchive: true, readsArchive: true });
    const check = async () => {
      aheadMs += 6000;
      node.reconciler.kick();
      await settle();
      return node.stops;
    };
    await check();
    assert.deepEqual(await check(), [], "it catches up");
    node.seen.readsArchive = false;
    assert.deepEqual(await check(), []);
    assert.deepEqual(await check(), ["fast"]);
  } finally {
    performance.now = now;
  }
});

/** Node 1 has WAL past the fork of node 2, the primary. */
function diverged(): { cluster: Cluster; text: string } {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  cluster.begin({ reason: "bootstrap" });
  cluster.promote(1, null);
  cluster.grant();
  cluster.opened(2, "0/50");
  const parent = cluster.state.current;
  cluster.begin({ reason: "released" });
  const token = cluster.promote(2, parent);
  cluster.grant();
  cluster.opened(3, "0/100");
  return { cluster, text: `${token.term}.${token.index}` };
}

test("a rejoin records an unfinished earlier one, so that abandoning it does not mark the node complete", async () => {
  for (const [before, unfinished] of [
    ["0.0", undefined],
    ["1.1", undefined],
    ["9.9", "9.9"],
  ] as const) {
    const { cluster, text } = diverged();
    const markerToken = { term: 1, index: 3 };
    const node = new Node(
      cluster,
      1,
      { rejoin: before, pledge: text },
      { replayLsn: "0/200", timeline: 2, markerToken },
    );
    node.hearChecks();
    node.reconciler.kick();
    await waitForAgent("the node to stop for the rejoin", () => node.stops.length > 0);
    assert.equal(node.intents[0]?.token, text);
    assert.equal(node.intents[0]?.unfinished, unfinished, before);
    assert.equal(node.saved.rejoin, text);
  }
});

test("a node that is counting lost commits keeps its server running to answer the next failover", async () => {
  const { cluster } = diverged();
  const markerToken = cluster.state.promotions[0]?.token ?? null;
  const promotedUnder = markerToken === null ? "" : formatToken(markerToken);
  const node = new Node(cluster, 1, { promotedUnder }, { replayLsn: "0/200", timeline: 2, markerToken });
  let isCounting = false;
  node.server.countCommits = () => {
    isCounting = true;
    return new Promise(() => undefined);
  };
  node.reconciler.kick();
  await waitForAgent("the node to count", () => isCounting);
  node.apply(() => cluster.begin());
  node.reconciler.stateChanged();
  await waitForAgent("the node to answer", () => node.reports.length > 0);
  assert.deepEqual([node.reports[0]?.kind, node.stops], ["position", []]);
});

test("a node that may not have been promoted records its timeline in the rejoin request, and needs no login on the primary", async () => {
  const cluster = steadyCluster();
  cluster.begin();
  const chosen = cluster.promote(2, cluster.first);
  cluster.grant();
  const pledge = formatToken(cluster.failover(3, cluster.first, 3, "0/200"));
  const seen = { replayLsn: "0/150", timeline: 2, markerToken: cluster.first };
  const node = new Node(cluster, 2, { promotedUnder: formatToken(chosen), pledge }, seen);
  node.whyNoPrimary = "sorry, too many clients already";
  node.reconciler.kick();
  await waitForAgent("the node to stop for the rejoin", () => node.stops.length > 0);
  assert.equal(node.intents[0]?.unpromotedOn, 2);
});

test("an abandoned rejoin is forgotten, but an unfinished earlier one is kept", () => {
  const state = { ...emptyNodeState, rejoin: "5.7", pointedAt: "4.1" };
  const ending = "given-up";
  const given = { ...state, rejoin: "0.0" };
  assert.deepEqual(applyRejoinOutcome(state, null), state);
  assert.deepEqual(
    applyRejoinOutcome(state, { ending, token: "4.1", unfinished: null }),
    state,
    "of another promotion",
  );
  assert.deepEqual(applyRejoinOutcome(state, { ending, token: "5.7", unfinished: null }), given);
  assert.deepEqual(applyRejoinOutcome(state, { ending, token: "5.7", unfinished: "3.2" }), { ...state, rejoin: "3.2" });
});

test("a node that needs no rewind follows the primary, unless an unfinished rejoin requires a re-clone", () => {
  const state = { ...emptyNodeState, rejoin: "5.7", pointedAt: "4.1", promotedUnder: "4.9" };
  const ending = "unchanged";
  const follows = { ...state, rejoin: "0.0", pointedAt: "5.7" };
  assert.deepEqual(applyRejoinOutcome(state, { ending, token: "5.7", unfinished: null }), follows);
  assert.deepEqual(applyRejoinOutcome(state, { ending, token: "5.7", unfinished: "3.2" }), state);
  const copied = { ending: "complete", token: "5.7", unfinished: "3.2" } as const;
  assert.deepEqual(applyRejoinOutcome(state, copied), { ...state, pointedAt: "5.7" });
});

test("an abandoned rejoin is not retried immediately", async () => {
  const { cluster, text } = diverged();
  const seen = { replayLsn: "0/200", timeline: 2, markerToken: { term: 1, index: 3 } };
  const node = new Node(cluster, 1, { pledge: text }, seen, text);
  node.hearChecks();
  node.reconciler.kick();
  await waitForAgent("the node to wait", () => node.log.has("waiting before the next"));
  assert.deepEqual(node.stops, []);
  assert.equal(node.saved.rejoin, "0.0", "its position counts");
});

test("a server is not stopped for a rejoin before there is a primary to rejoin from", async () => {
  const { cluster, text } = diverged();
  const seen = { replayLsn: "0/200", timeline: 2, markerToken: { term: 1, index: 3 } };
  const node = new Node(cluster, 1, { pledge: text }, seen);
  node.whyNoPrimary = "connection refused";
  node.hearChecks();
  node.reconciler.kick();
  await waitForAgent("the node to wait", () => node.log.has('cannot rejoin from node "b" yet: connection refused'));
  assert.deepEqual([node.stops, node.saved.rejoin], [[], "0.0"]);
  await settle();
  node.reconciler.regularKick();
  await settle();
  assert.equal(node.timesAskedForPrimary, 1, "not with each poll");
  node.whyNoPrimary = null;
  node.reconciler.kick();
  await waitForAgent("the node to stop for the rejoin", () => node.stops.length > 0);
});

test("an idle primary is polled less often, and at once when it loses its lease", async () => {
  const { node } = await primary();
  let polls = 0;
  const { observe } = node.server;
  node.server.observe = () => {
    polls++;
    return observe();
  };
  const regular = async (times: number) => {
    polls = 0;
    for (let count = 0; count < times; count++) {
      node.reconciler.regularKick();
      await settle();
    }
    return polls;
  };
  node.reconciler.kick();
  await waitForAgent("the node to be idle", () => polls > 0 && node.reconciler.action === "none");
  await settle();
  assert.equal(await regular(10), 5);
  node.lease.forget();
  node.renewals.length = 0;
  node.reconciler.regularKick();
  await waitForAgent("the node to take its lease up again", () => node.renewals.length > 0);
  node.lease.forget();
});

test("a standby is polled less often unless it is busy or a switchover is waiting for it", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  const text = formatToken(cluster.first);
  const node = new Node(cluster, 2, { pledge: text, pointedAt: text }, { markerToken: cluster.first, timeline: 2 });
  node.seen.receiver = { status: "streaming", latestEndLsn: null };
  node.seen.primaryConninfo = "host=a";
  node.seen.replayDone = false;
  let polls = 0;
  let position = 0x1000;
  let bytesPerPoll = 100;
  const { observe } = node.server;
  node.server.observe = () => {
    polls += 1;
    position += bytesPerPoll;
    node.seen.receiveLsn = formatLsn(BigInt(position));
    node.seen.replayLsn = node.seen.receiveLsn;
    return observe();
  };
  const regular = async (times: number) => {
    polls = 0;
    for (let count = 0; count < times; count++) {
      node.reconciler.regularKick();
      await settle();
    }
    return polls;
  };
  await regular(7);
  assert.equal(node.reconciler.action, "none");
  assert.equal(await regular(10), 5);
  bytesPerPoll = 2 ** 21;
  await regular(5);
  assert.equal(await regular(10), 10);
  bytesPerPoll = 100;
  await regular(5);
  node.apply(() => cluster.apply({ type: "handover", from: cluster.first, target: null }));
  assert.equal(await regular(10), 10);
});

test("a state change does not poll an idle server that was just observed", async () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const node = new Node(cluster, 2, { pointedAt: formatToken(first) }, { primaryConninfo: "x", markerToken: first });
  let polls = 0;
  const check = node.server.observe;
  node.server.observe = () => {
    polls += 1;
    return check();
  };
  const change = async (by: () => void) => {
    node.apply(by);
    node.reconciler.stateChanged();
    await settle();
    return polls;
  };
  assert.equal(await change(() => undefined), 1, "nothing is known of it yet");
  assert.equal(await change(() => cluster.apply({ type: "pause", paused: true })), 1);
  node.reconciler.regularKick();
  await settle();
  node.reconciler.regularKick();
  await settle();
  const before = polls;
  assert.ok(before > 1);
  await change(() => cluster.begin());
  await waitForAgent("the node to act", () => node.reports.length > 0);
});
