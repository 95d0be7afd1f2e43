import assert from "node:assert/strict";
import { test } from "node:test";
import { memberViews } from "../../../../src/control/diagnosis/view.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { promotionOutlook, whyNoSwap } from "../../../../src/control/standby-cluster/outlook.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import { fakeContext } from "../../agent/commands/fake-context.js";
import { heard, standbyCluster } from "./builders.js";

/** The leader a is level with the upstream, b is behind, and c is down. */
function viewWith(leader: Partial<Gossip> = {}): NodeView {
  const cluster = standbyCluster();
  const gossip = heard({ replayLsn: "0/400", upstreamLsn: "0/400", ...leader }, { replayLsn: "0/300" }, null);
  return {
    ...fakeContext(cluster).context.view(),
    quorum: true,
    members: memberViews(cluster.state, null, gossip, 10_000),
  };
}

test("the loss is bounded by the last contact with the upstream or the last commit, and is otherwise unknown", () => {
  const losses = (view: NodeView) =>
    promotionOutlook(view, new Map([["b", 60_000]])).candidates.map((one) => one.lost_seconds);
  assert.deepEqual(losses(viewWith()), [5, 60]);
  assert.deepEqual(losses(viewWith({ upstreamLost: true })), [null, 60]);
});

test("a swap needs a majority, a candidate and a leader that can query the upstream", () => {
  assert.equal(whyNoSwap(viewWith()), null);
  assert.match(whyNoSwap({ ...viewWith(), quorum: false }) ?? "", /majority/);
  assert.match(
    whyNoSwap({ ...viewWith(), members: viewWith().members.slice(2) }) ?? "",
    /c: its server is not running/,
  );
  assert.match(whyNoSwap(viewWith({ upstreamLost: true })) ?? "", /cannot query/);
});
