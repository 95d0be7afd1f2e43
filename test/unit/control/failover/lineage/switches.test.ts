import assert from "node:assert/strict";
import { test } from "node:test";
import { estimateLoss, nothingLost } from "../../../../../src/control/failover/lineage/loss.js";
import { knownSwitches } from "../../../../../src/control/failover/lineage/switches.js";
import type { Loss } from "../../../../../src/control/state/promotion.js";
import type { Lsn } from "../../../../../src/control/values/lsn.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { type Cluster, steadyCluster } from "../../fixtures.js";

function choose(cluster: Cluster, node: number, parent: Token, loss: Loss): Token {
  const token = cluster.begin();
  cluster.apply({ type: "promote", token, node, parent, lsn: "0/100", text: "t", loss });
  return token;
}

function replace(cluster: Cluster, node: number, parent: Token, forkLsn: Lsn, loss: Loss): Token {
  const token = choose(cluster, node, parent, loss);
  cluster.grant();
  cluster.opened(cluster.state.promotions.length + 1, forkLsn);
  return token;
}

const noneSeenLost = estimateLoss("0/200", "0/200");
const clean = (lsn: Lsn) => ({ lsn, endLsn: lsn });

test("two switchovers in a row both discard nothing", () => {
  const cluster = steadyCluster();
  assert.deepEqual(knownSwitches(cluster.state), []);
  const second = replace(cluster, 2, cluster.first, "0/200", nothingLost);
  replace(cluster, 1, second, "0/300", nothingLost);
  assert.deepEqual(knownSwitches(cluster.state), [clean("0/300"), clean("0/200")]);
});

test("no switches are listed until the new primary's switch point is in the log", () => {
  const cluster = steadyCluster();
  choose(cluster, 2, cluster.first, nothingLost);
  cluster.grant();
  assert.equal(knownSwitches(cluster.state), null);
});

test("a failover is listed once the old primary has measured its loss, also after a switchover", () => {
  const cluster = steadyCluster();
  const second = replace(cluster, 2, cluster.first, "0/200", noneSeenLost);
  replace(cluster, 3, second, "0/300", nothingLost);
  assert.deepEqual(knownSwitches(cluster.state), [clean("0/300")]);
  const measured = { fromLsn: "0/200", endLsn: "0/380", transactions: 0 };
  cluster.apply({ type: "loss", token: second, lost: cluster.first, node: 1, ...measured });
  assert.deepEqual(knownSwitches(cluster.state), [clean("0/300"), { lsn: "0/200", endLsn: "0/380" }]);
});

test("a switch is not listed if another primary continued the same WAL and was discarded", () => {
  const cluster = steadyCluster();
  const second = replace(cluster, 2, cluster.first, "0/200", nothingLost);
  replace(cluster, 3, cluster.first, "0/200", noneSeenLost);
  assert.deepEqual(knownSwitches(cluster.state), []);
  replace(cluster, 2, second, "0/300", noneSeenLost);
  assert.deepEqual(knownSwitches(cluster.state), []);
});

test("a node that was chosen but never granted a lease does not make a switch unknown", () => {
  const cluster = steadyCluster();
  choose(cluster, 2, cluster.first, nothingLost);
  replace(cluster, 3, cluster.first, "0/200", nothingLost);
  assert.deepEqual(knownSwitches(cluster.state), [clean("0/200")]);
});
