import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { decideNode } from "../../../../src/control/failover/node.js";
import { dueSwitchover } from "../../../../src/control/failover/schedule.js";
import { type Cluster, nodeInput, steadyCluster } from "../fixtures.js";

const dueMs = 1_900_000_000_000;
const due = "2030-03-17T17:46:40.000Z";

test("a scheduled switchover starts when it is due", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "schedule", from: cluster.first, target: 2, dueMs, due });
  assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state, "it survives a snapshot");
  assert.equal(dueSwitchover(cluster.state, dueMs - 1), null);
  const command = dueSwitchover(cluster.state, dueMs);
  assert.deepEqual(command, { type: "startScheduled", from: cluster.first, missed: false });
  cluster.apply(command ?? assert.fail());
  assert.equal(cluster.state.handover?.target, 2);
  assert.equal(cluster.state.scheduled, undefined);
  assert.equal(dueSwitchover(cluster.state, dueMs + 1), null);
});

test("only one switchover can be scheduled, its target must be electable, and it can be canceled", () => {
  const cluster = steadyCluster();
  cluster.refused({ type: "unschedule" }, "not-scheduled");
  cluster.refused({ type: "schedule", from: cluster.first, target: 1, dueMs, due }, "not-electable");
  cluster.refused({ type: "schedule", from: { term: 1, index: 1 }, target: 2, dueMs, due }, "stale-token");
  cluster.apply({ type: "schedule", from: cluster.first, target: null, dueMs, due });
  cluster.refused({ type: "schedule", from: cluster.first, target: 2, dueMs, due }, "already-scheduled");
  cluster.apply({ type: "unschedule" });
  assert.equal(dueSwitchover(cluster.state, dueMs), null);
  cluster.refused({ type: "startScheduled", from: cluster.first, missed: false }, "not-scheduled");
});

test("a failover to another node drops the schedule, and a new one can be set", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs, due });
  const second = cluster.failover(2, cluster.first, 3, "0/200");
  assert.equal(cluster.state.scheduled, undefined);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /b is the primary .* scheduled for 2030.* was dropped/);
  cluster.apply({ type: "schedule", from: second, target: 3, dueMs, due });
});

test("a schedule waits for a failover to end, and survives if the same primary returns", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs, due });
  const second = cluster.begin();
  assert.equal(dueSwitchover(cluster.state, dueMs), null);
  cluster.promote(1, cluster.first);
  cluster.grant();
  cluster.opened(3, "0/200");
  cluster.apply(dueSwitchover(cluster.state, dueMs) ?? assert.fail());
  assert.deepEqual(cluster.state.handover?.from, second);
  assert.equal(cluster.state.handover?.target, 3);
});

test("a schedule is dropped when its time was missed", () => {
  const late = steadyCluster();
  late.apply({ type: "schedule", from: late.first, target: 3, dueMs, due });
  late.apply(dueSwitchover(late.state, dueMs + 3_600_000) ?? assert.fail());
  assert.equal(late.state.handover, null);
  assert.match(late.state.history.at(-1)?.text ?? "", /was dropped: by the clock of \w+, which decides/);
  assert.equal(late.state.scheduled, undefined);
});

test("a switchover cannot be scheduled to a witness or a node in maintenance", () => {
  const cluster = steadyCluster(["a", "b", "w"]);
  cluster.apply({ type: "maintenance", id: 2, on: true });
  for (const target of [2, 3]) {
    cluster.refused({ type: "schedule", from: cluster.first, target, dueMs, due }, "not-electable");
  }
});

test("history names the primary and the target of a scheduled switchover", () => {
  for (const [target, name] of [
    [2, "b"],
    [null, "the most advanced standby"],
  ] as const) {
    const cluster = steadyCluster();
    cluster.apply({ type: "schedule", from: cluster.first, target, dueMs, due });
    const { node, text } = cluster.state.history.at(-1) ?? assert.fail();
    assert.deepEqual([node, text], ["a", `Switchover to ${name} was scheduled for ${due} by a.`]);
  }
});

test("a scheduled switchover starts with the drain options that it was given", () => {
  const cluster = steadyCluster();
  const drain = { timeoutMs: 2000, force: true };
  cluster.apply({ type: "schedule", from: cluster.first, target: 2, dueMs, due, drain });
  cluster.apply(dueSwitchover(cluster.state, dueMs) ?? assert.fail());
  assert.deepEqual(cluster.state.handover?.drain, drain);
});

test("a late start of an earlier primary's schedule does not affect the next one", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs, due });
  const late = dueSwitchover(cluster.state, dueMs) ?? assert.fail();
  const second = cluster.failover(2, cluster.first, 3, "0/200");
  cluster.apply({ type: "schedule", from: second, target: 3, dueMs, due });
  cluster.refused(late, "not-scheduled");
});

for (const [when, happen, cause] of [
  ["a failover overtakes its start", (cluster) => cluster.begin(), /was dropped: a failover had begun/],
  [
    "its target was removed",
    (cluster) => cluster.apply({ type: "removeMember", id: 3 }),
    /was dropped: .*not a member/,
  ],
] satisfies Array<[string, (cluster: Cluster) => unknown, RegExp]>) {
  test(`a schedule is dropped if ${when}, and history says why`, () => {
    const cluster = steadyCluster();
    cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs, due });
    const start = dueSwitchover(cluster.state, dueMs) ?? assert.fail();
    happen(cluster);
    cluster.apply(start);
    assert.deepEqual([cluster.state.scheduled, cluster.state.handover], [undefined, null]);
    assert.match(cluster.state.history.at(-1)?.text ?? "", cause);
  });
}

test("a requested copy is made only by a standby of a writable primary", () => {
  const cluster = steadyCluster();
  const server = { followingToken: cluster.first, streaming: true, markerToken: cluster.first, timeline: 2 };
  const asked = { isRecloneAsked: true, pointedAt: cluster.first, server };
  const action = decideNode(nodeInput(cluster.state, asked));
  assert.equal(action.type === "rejoin" && action.method, "rebuild");
  assert.equal(decideNode(nodeInput(cluster.state, { ...asked, isRecloneAsked: false })).type, "none");
  const primary = { ...asked, selfId: 1, promotedUnder: cluster.first, server: { ...server, inRecovery: false } };
  assert.notEqual(decideNode(nodeInput(cluster.state, primary)).type, "rejoin");
  cluster.begin();
  assert.equal(decideNode(nodeInput(cluster.state, asked)).type, "pledge");
});
