import assert from "node:assert/strict";
import { test } from "node:test";
import { reportRole } from "../../../../src/agent/standby-cluster/role-report.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, foreign, upstream } from "../../control/standby-cluster/builders.js";
import { demotedCluster, fakeContext, released } from "../commands/fake-context.js";

const report = (cluster: Cluster, confirmState: () => Promise<boolean>) =>
  reportRole(fakeContext(cluster, { confirmState }).context);

test("a demotion's offer is reported as confirmed only if a majority confirms this node's state", async () => {
  for (const hasMajority of [true, false]) {
    const { handedOver, isConfirmed } = await report(demotedCluster(), async () => hasMajority);
    assert.deepEqual([handedOver?.to, isConfirmed], ["other", hasMajority]);
  }
});

test("a demotion's offer is not reported if the confirmation shows that it was taken back", async () => {
  const cluster = demotedCluster();
  const position = { marker: null, timeline: 2, lsn: "0/400" };
  const { role, handedOver } = await report(cluster, async () => {
    cluster.apply({ type: "promoteCluster", from: current(cluster), node: 1, ...position, planned: false, text: "" });
    return true;
  });
  assert.deepEqual([role, handedOver], ["primary", null]);
});

test("a cluster that follows a new primary no longer confirms its demotion's offer, and asks no majority", async () => {
  const cluster = demotedCluster();
  cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since as Token, timeline: 3 });
  const { handedOver, isConfirmed } = await report(cluster, () => assert.fail("asked"));
  assert.deepEqual([handedOver?.to, isConfirmed], ["other", false]);
});

test("the report of a demotion's offer has only the fields that other clusters accept", async () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "demoteCluster", from: cluster.first, upstream, successor: "other", successorToken: foreign });
  const { handedOver, successorToken } = await report(released(cluster), async () => true);
  assert.deepEqual(Object.keys(handedOver ?? {}), ["to", "slot", "token", "timeline", "lsn"]);
  assert.deepEqual(successorToken, foreign);
});
