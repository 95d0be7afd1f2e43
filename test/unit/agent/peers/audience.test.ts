import assert from "node:assert/strict";
import { test } from "node:test";
import { type AudienceInput, audienceOf } from "../../../../src/agent/peers/audience.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";

/** Node 1 is the primary, node 2 leads, node 4 speaks. */
const fourNodes = () => steadyCluster(["a", "b", "c", "d"]);
const audience = ({ state }: Cluster, change: Partial<AudienceInput> = {}) =>
  audienceOf({ state, selfId: 4, leader: 2, ended: null, ...change });

test("a standby's news are for the leader and the primary; a primary's, and all without a leader, for everybody", () => {
  const cluster = fourNodes();
  assert.deepEqual(audience(cluster), { concerned: new Set([1, 2]), othersAfterMs: 0 });
  assert.equal(audience(cluster, { selfId: 1 }), null);
  assert.equal(audience(cluster, { leader: 0 }), null);
});

test("from a primary's end to the next one's opening the others hear of a standby seldom, but within each lease", () => {
  const cluster = fourNodes();
  const ended = cluster.first;
  const othersAfterMs = 700;
  assert.equal(cluster.state.leaseMs, 1000);
  assert.deepEqual(audience(cluster, { ended }), { concerned: new Set([1, 2]), othersAfterMs });
  cluster.begin();
  cluster.promote(3, ended);
  cluster.grant();
  assert.deepEqual(audience(cluster), { concerned: new Set([2]), othersAfterMs });
  assert.equal(audience(cluster, { selfId: 3 }), null, "its new timeline is news for everybody");
  cluster.opened(3, "0/200");
  assert.deepEqual(audience(cluster, { ended }), { concerned: new Set([2, 3]), othersAfterMs: 0 });
});
