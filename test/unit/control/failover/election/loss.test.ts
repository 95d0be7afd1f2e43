/** What the history says about a choice, and about what it gives up. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { HeardGossip } from "../../../../../src/control/peers/heard.js";
import { newCluster, quorumCluster, steadyCluster } from "../../fixtures.js";
import { down, heard, promotion, release } from "../../leader-fixtures.js";
import { at, committed, crashed, late, leaseEnded, thenHeard } from "./builders.js";

const nothing = { bytes: 0, transactions: 0, exact: true };

test("the history says that a node has the most recent data only if it was compared with others and none had more", () => {
  const cluster = quorumCluster();
  const [less, more] = [at(cluster.first, "0/200"), at(cluster.first, "0/300")];
  cluster.begin({ reason: "operator" });
  assert.match(promotion(cluster, { 2: more, 3: less }).text, /^Promoting node b, which has the most recent data/);
  assert.match(promotion(cluster, { 1: more, 2: less, 3: less }).text, /^Promoting node b\. Node a has more WAL/);
  assert.equal(promotion(cluster, { 1: more }, late).text, "Promoting node a.");
});

test("the first promotion of a cluster mentions no old primary and records no loss", () => {
  const cluster = newCluster(["a"]);
  cluster.begin({ reason: "bootstrap" });
  const { text, loss } = promotion(cluster, { 1: at(null, "0/100", { timeline: 1 }) });
  assert.deepEqual([text, loss], ["Promoting node a.", undefined]);
});

test("a standby that has every commit is exempt from the lag limit, and no transaction is recorded as lost", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const level = at(cluster.first, "0/200", { lastPrimaryLsn: "0/900" });
  const change = { ...leaseEnded, maximumLagOnFailover: 0, gossip: heard({ 1: crashed(cluster.first, "0/200") }) };
  const { loss } = promotion(cluster, { 2: level, 3: level }, change);
  assert.deepEqual(loss, { bytes: 0x700, transactions: 0, exact: false });
});

test("a primary that is chosen again loses nothing, unless its disk has lost WAL", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  cluster.begin();
  const given = { 1: at(first, "0/300"), 2: at(first, "0/200") };
  assert.deepEqual(promotion(cluster, given).loss, nothing);
  const { loss } = promotion(cluster, given, { gossip: heard({ 1: committed(first, "0/400") }) });
  assert.deepEqual([loss?.transactions, loss?.exact], [null, false]);
});

test("with synchronous_commit = off, the number of lost transactions is unknown unless that primary shut down cleanly", () => {
  const lostAfter = (shutdown: "none" | "own" | "predecessor") => {
    const cluster = steadyCluster();
    if (shutdown === "predecessor") release(cluster, "0/200");
    const token = cluster.failover(2, cluster.first, 3, "0/200");
    if (shutdown === "own") release(cluster, "0/300");
    cluster.begin();
    const given = { 2: at(token, "0/300", { timeline: 3 }), 3: at(token, "0/280", { timeline: 3 }) };
    return promotion(cluster, given, { gossip: heard({ 2: { unflushedUnder: token } }) }).loss?.transactions;
  };
  assert.deepEqual([lostAfter("none"), lostAfter("predecessor"), lostAfter("own")], [null, null, 0]);
});

test("a crashed primary's files show that nothing was lost only if they are not known to be short", () => {
  const cluster = steadyCluster();
  const { first: token } = cluster;
  cluster.begin();
  const offering = {
    ...crashed(token, "0/200"),
    walOffer: { token, timeline: 2, endLsn: "0/200", isFinal: true },
  } as const;
  const lossAt = (lsn: string, before: HeardGossip = new Map()) =>
    promotion(
      cluster,
      { 1: down, 2: at(token, lsn), 3: down },
      { ...late, ...leaseEnded, gossip: thenHeard(before, 1, offering) },
    ).loss;
  assert.deepEqual(lossAt("0/200"), nothing);
  for (const loss of [lossAt("0/280"), lossAt("0/200", heard({ 1: committed(token, "0/400") }))])
    assert.deepEqual([loss?.transactions, loss?.exact], [null, false]);
});

test("a promotion is marked as risking commits only if the operator's acceptance of loss made a difference", () => {
  const risks = (
    cluster: ReturnType<typeof steadyCluster>,
    reporting: number[],
    { allowDataLoss = true, hasAll = false } = {},
  ) => {
    const token = cluster.begin();
    cluster.apply({ type: "amendRecruit", token, target: null, allowDataLoss, text: "" });
    const given = Object.fromEntries(reporting.map((id) => [id, at(cluster.first, "0/200")]));
    const gossip = heard(hasAll ? { 1: crashed(cluster.first, "0/200") } : {});
    const { mayLoseCommits = false, text } = promotion(cluster, given, { ...late, ...leaseEnded, gossip });
    assert.equal(/subscriptions/.test(text), mayLoseCommits, text);
    return mayLoseCommits;
  };
  assert.equal(risks(quorumCluster(), [2]), true);
  assert.equal(risks(quorumCluster(), [2, 3]), false, "every node that may have confirmed a commit has reported");
  assert.equal(risks(steadyCluster(), [2, 3]), true);
  assert.equal(risks(steadyCluster(), [2, 3], { hasAll: true }), false);
  assert.equal(risks(steadyCluster(), [2, 3], { allowDataLoss: false }), false);
});
