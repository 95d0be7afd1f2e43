import assert from "node:assert/strict";
import { test } from "node:test";
import { type ReplacementInput, whyNoReplacement } from "../../../../src/control/failover/replacement.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import { gossip, quorumCluster, steadyCluster } from "../fixtures.js";
import { retag } from "../leader-fixtures.js";

/** Node 1 is the primary. Null stands for a dead node. */
function obstacle(
  nodes: ReadonlyArray<Partial<Gossip> | null>,
  cluster = steadyCluster(),
  other: Partial<ReplacementInput> = {},
): string {
  const heard = new Map<number, Heard>();
  nodes.forEach((change, index) => {
    const role = index === 0 ? ({ role: "primary", writeLsn: "0/200" } as const) : {};
    const reported = gossip(index + 1, { token: cluster.first, ...role, ...change });
    heard.set(reported.id, hear(reported, reported.id, heard, change === null ? -60_000 : 0));
  });
  const { state } = cluster;
  const input = { state, selfId: 1, voters: [1, 2, 3], gossip: heard, nowMs: 0, maximumLagOnFailover: 16 };
  return whyNoReplacement({ ...input, ...other }) ?? "";
}

const stalled = { storageVerified: false };
const healthy = { storageVerified: true };

test("healthy standbys can take over, even if they have not checked their storage or have stopped streaming", () => {
  for (const standby of [healthy, {}, { state: "in recovery" }] as const) {
    assert.equal(obstacle([stalled, standby, standby]), "");
    assert.equal(obstacle([stalled, standby, standby], quorumCluster()), "");
  }
});

test("dead, stalled or lagging standbys cannot take over", () => {
  assert.match(obstacle([healthy, null, { role: "stopped" }]), /no standby is eligible/);
  assert.match(obstacle([stalled, stalled, stalled]), /no standby has confirmed/);
  assert.match(obstacle([{ writeLsn: "0/300" }, healthy, healthy]), /maximum_lag_on_failover/);
});

test("a failover needs a majority that can write its Raft log, and enough synchronous standbys", () => {
  assert.match(obstacle([stalled, healthy, null]), /no majority/);
  assert.equal(obstacle([healthy, healthy, null]), "");
  assert.match(obstacle([healthy, healthy, null], quorumCluster()), /too few synchronous/);
});

test("a pause or resume counts before the stalled primary has applied it", () => {
  assert.match(obstacle([stalled, { applied: 2, paused: true }, { paused: false }]), /paused/);
  const paused = steadyCluster();
  paused.apply({ type: "pause", paused: true });
  assert.match(obstacle([stalled, { applied: 0, paused: false }, {}], paused), /paused/);
  assert.equal(obstacle([stalled, { applied: 2, paused: false }, {}], paused), "");
});

test("a standby cannot take over if it lacks the marker, is tagged nofailover or does not count in an election", () => {
  const noneEligible = "no standby is eligible for promotion";
  const onlyC = [healthy, null, healthy];
  assert.equal(obstacle(onlyC), "");
  assert.equal(obstacle([healthy, null, { token: null }]), noneEligible);
  assert.equal(obstacle(onlyC, steadyCluster(), { voters: [1, 2] }), noneEligible);
  assert.equal(obstacle(onlyC, quorumCluster(undefined, 1, [1, 2])), noneEligible);
  const tagged = steadyCluster();
  retag(tagged, 3, { nofailover: true });
  assert.equal(obstacle(onlyC, tagged), noneEligible);
});

test("a learner's storage does not count towards the majority", () => {
  assert.match(obstacle([stalled, healthy, null, healthy], steadyCluster(["a", "b", "c", "d"])), /no majority/);
});

test("lag is no obstacle without a limit, or if the primary's position is unknown", () => {
  assert.equal(obstacle([{ writeLsn: "0/300" }, {}, {}], steadyCluster(), { maximumLagOnFailover: -1 }), "");
  assert.equal(obstacle([{ writeLsn: null }, {}, {}]), "");
});

test("the lag of a standby that has received nothing since its start is measured at its replay position", () => {
  assert.equal(obstacle([{}, { receiveLsn: null }, null]), "");
  assert.match(obstacle([{}, { receiveLsn: null, replayLsn: "0/100" }, null]), /maximum_lag_on_failover/);
});

test("a standby that only the other nodes hear is presumed healthy", () => {
  assert.equal(obstacle([stalled, { ...healthy, unheard: [] }, null], quorumCluster()), "");
  assert.match(obstacle([stalled, { ...healthy, unheard: [3] }, null], quorumCluster()), /no majority/);
  assert.match(obstacle([stalled, { ...stalled, unheard: [] }, null], quorumCluster()), /no majority/);
});

test("a standby that cannot hear the primary is presumed healthy, because it was never asked to check its storage", () => {
  assert.equal(obstacle([stalled, { ...stalled, unheard: [1] }, healthy], quorumCluster()), "");
  assert.match(obstacle([stalled, { ...stalled, unheard: [3] }, healthy], quorumCluster()), /no majority/);
});
