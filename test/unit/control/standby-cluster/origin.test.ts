import assert from "node:assert/strict";
import { test } from "node:test";
import { withOrigin } from "../../../../src/control/failover/election/ballot.js";
import {
  followsForcedPromotion,
  onlyResemblesOrigin,
  ownMarker,
  precedesPromotion,
} from "../../../../src/control/standby-cluster/origin.js";
import type { Position } from "../../../../src/control/state/promotion.js";
import { type Cluster, position, steadyCluster } from "../fixtures.js";
import { current, promoted, standbyCluster, upstream } from "./builders.js";

/** Begins a failover, and returns whether the only node that has reported may be chosen. */
function mayBeChosen(cluster: Cluster, change: Partial<Position>, id = 2): boolean {
  cluster.begin();
  const { state } = cluster;
  const report = position(change);
  assert(state.phase.kind === "recruit" && report.kind === "position");
  return withOrigin(state, state.phase, [{ member: state.members[id - 1] ?? assert.fail(), report }]).length === 1;
}

test("a marker from after the promotion counts on a new node that has not followed any primary", () => {
  const cluster = promoted(true);
  const marker = current(cluster);
  assert.deepEqual(ownMarker(cluster.state, { pointedAt: null, promotedUnder: null }, marker), marker);
});

test("WAL on the upstream's timelines precedes the promotion, unless an upgrade has used those numbers again", () => {
  const cluster = promoted(true);
  const { timeline, token } = cluster.state.origin ?? assert.fail();
  const precedes = [timeline - 1, timeline, timeline + 1, null].map((one) => precedesPromotion(cluster.state, one));
  assert.deepEqual(precedes, [true, true, false, false]);
  const generation = {
    number: 2,
    token: { ...token, index: token.index + 1 },
    operation: 1,
    holders: [1],
    endLsn: "0/500",
  };
  assert.equal(precedesPromotion({ ...cluster.state, generation }, timeline), false);
  assert.equal(precedesPromotion(steadyCluster().state, 1), false);
});

test("only the first writer after a forced promotion disables the subscriptions", () => {
  const forced = promoted(false);
  const token = current(forced);
  assert.equal(followsForcedPromotion(forced.state, null), true);
  assert.equal(followsForcedPromotion(forced.state, token), false);
  assert.equal(followsForcedPromotion(promoted(true).state, null), false);
  assert.equal(followsForcedPromotion(steadyCluster().state, null), false);
  const afterUpgradeAt = (index: number) => {
    const generation = { number: 2, token: { ...token, index }, operation: 1, holders: [1], endLsn: "0/500" };
    return followsForcedPromotion({ ...forced.state, generation }, null);
  };
  assert.deepEqual([afterUpgradeAt(token.index - 1), afterUpgradeAt(token.index + 1)], [true, false]);
});

test("once the loss of a demoted cluster's last WAL is accepted, later elections do not wait for it", () => {
  const cluster = promoted(true);
  cluster.begin({ reason: "operator", allowDataLoss: true });
  const token = cluster.promote(3, null);
  cluster.grant();
  cluster.opened(6, "0/300");
  assert.equal(mayBeChosen(cluster, { token, timeline: 6, lsn: "0/380" }), true);
});

test("an election waits for the timeline of a planned promotion, but not for that of a forced one", () => {
  const abandoned = { token: null, timeline: 3, lsn: "0/900" };
  assert.equal(mayBeChosen(promoted(true), abandoned), false);
  assert.equal(mayBeChosen(promoted(false), abandoned), true);
});

test("only a node that was chosen can be past the WAL of a planned promotion without a marker", () => {
  assert.equal(mayBeChosen(promoted(true), { token: null, timeline: 4, lsn: "0/400" }), true);
  for (const timeline of [4, 5]) {
    assert.equal(mayBeChosen(promoted(true), { token: null, timeline, lsn: "0/900" }), false);
    assert.equal(mayBeChosen(promoted(true), { token: null, timeline, lsn: "0/900" }, 1), true);
  }
});

test("a node at the position of a planned promotion must have compared its WAL, unless a loss is accepted", () => {
  const cluster = promoted(true);
  const level = { token: null, timeline: 4, lsn: "0/400" };
  const isDoubtful = (id: number, pointedAt = steadyCluster().first) =>
    onlyResemblesOrigin(cluster.state, id, { pointedAt, promotedUnder: null }, level);
  assert.equal(isDoubtful(2), true);
  assert.equal(isDoubtful(2, current(standbyCluster())), false);
  assert.equal(isDoubtful(1), false, "the promotion has proved the WAL of this node");
  cluster.begin({ reason: "operator", allowDataLoss: true });
  assert.equal(isDoubtful(2), false);
});

/** Returns whether a node that has followed under the standby cluster's last token is doubted after a planned swap. */
function doubtsFollower(
  entry: { fact?: { kind: "plannedSwap" } },
  notices: number,
  later = (_: Cluster) => {},
): boolean {
  const cluster = standbyCluster();
  const from = current(cluster);
  for (let count = 0; count < notices; count++) cluster.apply({ type: "notice", text: `Notice ${count}.` });
  const level = { timeline: 4, lsn: "0/400" };
  cluster.apply({ type: "promoteCluster", from, node: 1, marker: null, ...level, planned: true, text: "", ...entry });
  later(cluster);
  return onlyResemblesOrigin(cluster.state, 2, { pointedAt: from, promotedUnder: null }, { token: null, ...level });
}

test("a long history casts doubt on a node that has compared its WAL only before protocol 5", () => {
  assert.equal(doubtsFollower({ fact: { kind: "plannedSwap" } }, 200), false);
  assert.equal(doubtsFollower({}, 0), false);
  assert.equal(doubtsFollower({}, 200), true);
});

test("a later request to demote the cluster is not taken for the standby cluster's last token", () => {
  const request = (cluster: Cluster) => {
    cluster.grant();
    cluster.opened(5, "0/400");
    cluster.apply({ type: "demoteCluster", from: current(cluster), upstream, successor: "east" });
  };
  assert.equal(doubtsFollower({}, 0, request), false);
});
