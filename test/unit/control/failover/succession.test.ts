import assert from "node:assert/strict";
import { test } from "node:test";
import { whySuccessorWouldWait } from "../../../../src/control/failover/succession.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { QuorumPolicy } from "../../../../src/control/state/policy.js";
import { type Cluster, quorumCluster, steadyCluster } from "../fixtures.js";
import { heard, now, retag } from "../leader-fixtures.js";

function why({ state }: Cluster, running: Record<number, Partial<Gossip>>, target: number | null = 2) {
  const voters = state.members.map(({ id }) => id);
  return whySuccessorWouldWait({ state, now, gossip: heard({ 1: { role: "primary" }, ...running }) }, voters, target);
}

function withPolicy(cluster: Cluster, quorum: QuorumPolicy): Cluster {
  cluster.apply({ type: "configure", base: 0, document: { quorum }, summary: "" });
  return cluster;
}

const witness = { role: "stopped", state: "running" } as const;

test("a successor needs the other standby of three nodes, even if that is far behind with replay", () => {
  assert.equal(why(quorumCluster(), { 2: {}, 3: { replayLsn: "0/1", state: "catching up" } }), null);
  assert.equal(why(quorumCluster(), { 2: {} }), "b could not accept writes until a is back: c cannot take part");
  assert.match(
    why(quorumCluster(), { 2: {}, 3: { state: "rejoining" } }, null) ?? "",
    /^a standby could not .* c cannot/,
  );
  assert.match(why(quorumCluster(), { 2: {}, 3: { role: "stopped", state: "starting" } }) ?? "", /c cannot take part/);
});

test("a standby that could not follow the successor does not confirm its commits", () => {
  const running = { 2: {}, 3: { facts: { cannotReplicateFrom: [2] } } };
  assert.match(why(quorumCluster(), running) ?? "", /too few other nodes could confirm its commits$/);
  assert.equal(why(quorumCluster(), running, 3), null);
  assert.equal(why(quorumCluster(), running, null), null);
});

test("five nodes can spare one standby, but not two", () => {
  const five = () => quorumCluster(["a", "b", "c", "d", "e"], 2);
  assert.equal(why(five(), { 2: {}, 3: {}, 4: {} }), null);
  assert.match(why(five(), { 2: {}, 3: {} }) ?? "", /d, e cannot take part/);
});

test("beside a running witness, the successor commits alone, unless a rule forbids that", () => {
  const pair = () => quorumCluster(["a", "b", "w"]);
  assert.equal(why(pair(), { 2: {}, 3: witness }), null);
  assert.match(why(pair(), { 2: {} }) ?? "", /too few other nodes/);
  assert.match(why(withPolicy(pair(), { strict: true }), { 2: {}, 3: witness }) ?? "", /too few other nodes/);
});

test("asynchronous mode needs no other standby, and a candidate that is down is left to its own refusal", () => {
  assert.equal(why(steadyCluster(), { 2: {} }), null);
  assert.equal(why(quorumCluster(), { 3: {} }), null);
});

test("under a strict rule, a successor needs a standby that is synchronous or can stand in", () => {
  const strict = (members: number[]) => withPolicy(quorumCluster(["a", "b", "c"], 1, members), { strict: true });
  assert.equal(why(strict([1, 2, 3]), { 2: {}, 3: {} }), null);
  const cluster = strict([1, 2]);
  retag(cluster, 3, { nosync: true });
  assert.equal(why(cluster, { 2: {}, 3: {} }), null);
  retag(cluster, 3, { nosync: true, replicatefrom: "b" });
  assert.match(why(cluster, { 2: {}, 3: {} }) ?? "", /too few other nodes could confirm its commits$/);
});

test("a successor that cannot replicate from others may still commit alone beside a witness", () => {
  assert.equal(why(quorumCluster(["a", "b", "w"]), { 2: { facts: { cannotReplicate: true } }, 3: witness }), null);
});

test("a successor whose commits a standby can confirm needs no running witness", () => {
  assert.equal(why(quorumCluster(["a", "b", "c", "w1", "w2"]), { 2: {}, 3: {} }), null);
});
