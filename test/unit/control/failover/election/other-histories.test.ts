/** Nodes whose data is from before a restore, or from a history that a standby cluster's upstream has abandoned. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Token } from "../../../../../src/control/values/token.js";
import { beginSet, type Cluster, newMember, quorumCluster, settleSet, steadyCluster } from "../../fixtures.js";
import { elect, heard } from "../../leader-fixtures.js";
import { current, promoted } from "../../standby-cluster/builders.js";
import { at, late } from "./builders.js";

const abandoned = at(null, "0/900", { timeline: 3 });

/** Makes b the first primary of a restored cluster. */
function restore(cluster: Cluster): Token {
  const token = cluster.failover(2, null, 3, "0/100");
  cluster.state = {
    ...cluster.state,
    generation: { number: 2, token, operation: 1, holders: [1, 2], endLsn: "0/100" },
  };
  return token;
}

/** A former standby cluster in quorum mode, in which a has opened on timeline 5. */
function openedInQuorumMode(): Cluster {
  const cluster = promoted(false);
  cluster.grant();
  cluster.opened(5, "0/400");
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  beginSet(cluster, [1, 2, 3], 1);
  settleSet(cluster, "0/450");
  return cluster;
}

for (const [mode, create, refusal] of [
  ["quorum", quorumCluster, /would need 1 more of b, c/],
  ["asynchronous", steadyCluster, /1 of 2 needed/],
] as const) {
  test(`in ${mode} mode, a position from before a restore does not count`, () => {
    const cluster = create();
    const token = restore(cluster);
    cluster.begin();
    const given = { 1: at(token, "0/200", { timeline: 3 }), 3: at(cluster.first, "0/900") };
    assert.match(elect(cluster, given, { ...late, gossip: heard({ 3: {} }) }), refusal);
  });
}

// Checks invariant quorum-keeps-commits.
test("in a former standby cluster, a requested node is passed over if it may lack an acknowledged commit", () => {
  const cluster = openedInQuorumMode();
  const token = current(cluster);
  cluster.begin({ reason: "operator", target: 2 });
  const given = { 2: at(token, "0/500", { timeline: 5 }), 3: at(token, "0/600", { timeline: 5 }) };
  assert.equal(elect(cluster, given, late), "promote 3");
});

test("a restarted node is not outweighed by a longer history that the upstream has abandoned", () => {
  const cluster = openedInQuorumMode();
  cluster.begin();
  const given = { 2: at(null, "0/400", { timeline: 4, isUnverified: true }), 3: abandoned };
  assert.equal(elect(cluster, given, late), "promote 2");
});

test("a last primary on an abandoned history does not vouch for a node that has less WAL", () => {
  const cluster = promoted(false);
  for (const name of ["d", "e"]) cluster.add(newMember(name));
  cluster.grant();
  cluster.begin();
  assert.match(elect(cluster, { 1: abandoned, 2: at(null, "0/400", { timeline: 4 }) }), /2 of 3 needed/);
});
