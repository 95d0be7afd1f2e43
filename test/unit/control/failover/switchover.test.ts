/** Whether a switchover may stop the primary. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  drainTimeoutMs,
  expectedSuccessor,
  isCheckpointWorthwhile,
  notReadyFor,
  reportedProgress,
} from "../../../../src/control/failover/switchover.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, gossip, newMember, quorumCluster, steadyCluster, tags } from "../fixtures.js";
import { retag } from "../leader-fixtures.js";

const lsn = "0/300";

/** a is asked to hand over; each of `reported` was heard of just now. */
function ask(cluster: Cluster & { first: Token }, target: number | null, reported: ReadonlyArray<Partial<Gossip>>) {
  cluster.apply({ type: "handover", from: cluster.first, target });
  return judge(cluster, reported);
}

function judge(
  cluster: Cluster & { first: Token },
  reported: ReadonlyArray<Partial<Gossip>>,
  agoMs = 10,
): string | null {
  return notReadyFor({ ...inputOf(cluster, reported, agoMs), lsn });
}

function inputOf(cluster: Cluster & { first: Token }, reported: ReadonlyArray<Partial<Gossip>>, agoMs = 10) {
  const heard = reported.map(({ id = 0, ...rest }) => {
    const message = gossip(id, { token: cluster.first, replayLsn: lsn, ...rest });
    return [id, { receivedAtMs: 1000 - agoMs, gossip: message }] as const;
  });
  return { now: 1000, state: cluster.state, gossip: new Map(heard) };
}

test("F24: a switchover with a target requires that target to have replayed the checkpoint", () => {
  assert.equal(ask(steadyCluster(), 2, [{ id: 2 }]), null);
  assert.match(
    ask(steadyCluster(), 2, [{ id: 2, replayLsn: "0/2FF" }, { id: 3 }]) ?? "",
    /^b has replayed up to 0\/2FF/,
  );
});

test("a switchover without a target accepts any standby that is ready", () => {
  assert.equal(ask(steadyCluster(), null, [{ id: 2, replayLsn: "0/2FF" }, { id: 3 }]), null);
  const why = ask(steadyCluster(), null, [{ id: 2, replayLsn: null }]);
  assert.match(why ?? "", /b has replayed up to an unknown position but has not reached 0\/300.*; c is unreachable/);
});

test("a node that is silent, follows another primary, or was given the tag nofailover is not ready", () => {
  const cluster = steadyCluster();
  assert.match(ask(cluster, 2, []) ?? "", /b is unreachable/);
  assert.match(judge(cluster, [{ id: 2 }], 1001) ?? "", /b is unreachable/);
  assert.match(judge(cluster, [{ id: 2, token: null }]) ?? "", /b does not follow this primary/);
  assert.match(judge(cluster, [{ id: 2, role: "stopped" }]) ?? "", /b does not follow this primary/);
  assert.match(judge(cluster, [{ id: 2, role: "stopped", upstream: "a" }]) ?? "", /b streams, but accepts no conn/);
  const tagged = { id: 2, ...newMember("b", { tags: { ...tags, nofailover: true } }) };
  cluster.apply({ type: "updateMember", member: tagged });
  assert.match(judge(cluster, [{ id: 2 }]) ?? "", /b can no longer be promoted/);
});

test("in quorum mode the target of a switchover must be in the synchronous set", () => {
  assert.equal(ask(quorumCluster(), 2, [{ id: 2 }]), null);
  assert.match(ask(quorumCluster(undefined, 1, [1, 3]), 2, [{ id: 2 }]) ?? "", /b is not in the synchronous set/);
});

const both = [{ id: 2 }, { id: 3 }];

test("the expected successor is the target, or else the preferred standby", () => {
  const cluster = steadyCluster();
  assert.equal(expectedSuccessor(inputOf(cluster, both)), 2);
  assert.equal(expectedSuccessor(inputOf(cluster, [{ id: 2, role: "stopped" }, { id: 3 }])), 3);
  assert.equal(expectedSuccessor(inputOf(cluster, [])), null);
  assert.equal(expectedSuccessor(inputOf(quorumCluster(undefined, 1, [1, 3]), both)), 3);
  const preferred = { id: 3, ...newMember("c", { tags: { ...tags, failoverPriority: tags.failoverPriority + 1 } }) };
  cluster.apply({ type: "updateMember", member: preferred });
  assert.equal(expectedSuccessor(inputOf(cluster, both)), 3);
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  assert.equal(expectedSuccessor(inputOf(cluster, both)), 2);
});

test("a paused cluster has an expected successor only during a switchover", () => {
  const cluster = steadyCluster();
  const paused = () => ({ ...inputOf(cluster, both), state: { ...cluster.state, paused: true } });
  assert.equal(expectedSuccessor(paused()), null);
  cluster.apply({ type: "handover", from: cluster.first, target: null });
  assert.equal(expectedSuccessor(paused()), 2);
});

test("the request overrides the drain setting, whose default drains only with a pooler", () => {
  assert.equal(drainTimeoutMs(undefined, -1, false), 0);
  assert.equal(drainTimeoutMs(undefined, -1, true), 5000);
  assert.equal(drainTimeoutMs({ timeoutMs: null, force: true }, 700, false), 700);
  assert.equal(drainTimeoutMs({ timeoutMs: 0, force: false }, 700, true), 0);
});

test("checkpoints are repeated a few times, while they are slow and getting faster", () => {
  const rounds = [[20], [9000], [9000, 2000], [9000, 8900], [16e3, 8e3, 4e3, 2e3, 1e3]];
  assert.deepEqual(rounds.map(isCheckpointWorthwhile), [false, true, true, false, false]);
});

test("a scheduled switchover keeps its drain options", () => {
  const cluster = steadyCluster();
  const drain = { timeoutMs: 9000, force: true };
  cluster.apply({ type: "schedule", from: cluster.first, target: null, dueMs: 1, due: "then", drain });
  cluster.apply({ type: "startScheduled", from: cluster.first, missed: false });
  assert.deepEqual(cluster.state.handover?.drain, drain);
});

test("without a target, only the standbys that can be promoted are reported as not ready", () => {
  const cluster = steadyCluster(["a", "b", "w"]);
  assert.equal(ask(cluster, null, []), "b is unreachable");
  retag(cluster, 2, { nofailover: true });
  assert.equal(judge(cluster, [{ id: 2 }]), "no other node can be promoted");
});

test("a standby that the second-site rule left out of the set can be the target", () => {
  const cluster = quorumCluster(undefined, 1, [1, 3]);
  cluster.apply({ type: "configure", base: 0, document: { quorum: { second_site: "preferred" } }, summary: "" });
  assert.equal(ask(cluster, 2, [{ id: 2 }]), null);
});

test("a cluster's demotion needs no local candidate, and has no local successor", () => {
  const cluster = steadyCluster();
  const upstream = { dsn: "host=up", slot: "standby", restoreCommand: null };
  cluster.apply({ type: "demoteCluster", from: cluster.first, upstream, successor: "other" });
  assert.equal(judge(cluster, []), null);
  assert.equal(expectedSuccessor(inputOf(cluster, both)), null);
});

test("progress counts only during a switchover, from a primary that is reachable and holds its lease", () => {
  const cluster = steadyCluster();
  const lease = { token: cluster.first, remainingMs: 900 };
  const primary = { id: 1, role: "primary", lease, switchover: { text: "draining", draining: true } } as const;
  const progress = (reported: Array<Partial<Gossip>>, agoMs?: number) =>
    reportedProgress(inputOf(cluster, reported, agoMs));
  assert.equal(progress([primary]), null);
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  assert.equal(progress([primary], 1000), "draining");
  assert.equal(progress([primary], 1001), null);
  assert.equal(progress([{ ...primary, lease: null }]), null);
  assert.equal(progress([]), null);
});
