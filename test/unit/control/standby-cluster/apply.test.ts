import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, quorumCluster, steadyCluster } from "../fixtures.js";
import { current, standbyCluster, tagNofailover, upstream } from "./builders.js";

const demote = (from: Token) => ({ type: "demoteCluster", from, upstream, successor: "west" }) as const;
const follow = (from: Token) => ({ type: "setUpstream", from, upstream, discardsHistory: true, text: "" }) as const;
const lead = (from: Token, node = 2) => ({ type: "standbyLeader", from, node, text: "" }) as const;
const promote = (from: Token): CommandBody => {
  return { type: "promoteCluster", from, node: 2, marker: null, timeline: 1, lsn: "0/10", planned: false, text: "" };
};
const since = ({ state }: Cluster) => state.standby?.since as Token;

test("a command that was decided under an earlier token is refused", () => {
  for (const command of [follow, lead, promote]) {
    const cluster = standbyCluster();
    const earlier = current(cluster);
    cluster.apply(lead(earlier, 3));
    cluster.refused(command(earlier), "stale-token");
    cluster.apply(command(current(cluster)));
  }
  const cluster = steadyCluster();
  cluster.failover(2, cluster.first, 3, "0/200");
  cluster.refused(demote(cluster.first), "stale-token");
});

test("a planned demotion is refused during a failover or a switchover", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  cluster.refused(demote(cluster.first), "handover-in-progress");
  cluster.refused(demote(cluster.begin()), "wrong-phase");
});

test("a planned demotion passes its drain options to the primary", () => {
  for (const options of [{}, { drain: { timeoutMs: 500, force: true } }]) {
    const cluster = steadyCluster();
    cluster.apply({ ...demote(cluster.first), ...options });
    const demotion = { upstream, successor: "west" };
    const expected = { from: cluster.first, target: null, atIndex: cluster.index, demotion, ...options };
    assert.deepEqual(cluster.state.handover, expected);
  }
});

test("a forced demotion ends a failover, and discards the promotions and the synchronous set", () => {
  const cluster = quorumCluster();
  cluster.apply(follow(cluster.begin()));
  const { phase, promotions, durability, standby } = cluster.state;
  assert.deepEqual([phase, promotions], [{ kind: "steady" }, []]);
  assert.deepEqual([durability.mode, durability.members, durability.inForce], ["quorum", [], null]);
  assert.deepEqual(standby, { upstream, since: current(cluster), leader: null });
});

test("an ordinary cluster refuses the commands of a standby cluster", () => {
  const cluster = steadyCluster();
  cluster.refused(lead(cluster.first), "not-standby-cluster");
  cluster.refused(promote(cluster.first), "not-standby-cluster");
  cluster.refused({ type: "upstreamTimeline", since: cluster.first, timeline: 2 }, "stale-token");
});

test("an ineligible node is neither appointed nor promoted, but a standby leader can renew its token", () => {
  const cluster = tagNofailover(tagNofailover(standbyCluster(), 1), 2);
  cluster.refused(lead(current(cluster)), "not-electable");
  cluster.refused(promote(current(cluster)), "not-electable");
  cluster.apply(lead(current(cluster), 1));
});

test("the upstream's timeline only increases, and is not recorded for a former upstream", () => {
  const cluster = standbyCluster();
  const former = since(cluster);
  for (const timeline of [3, 2]) cluster.apply({ type: "upstreamTimeline", since: former, timeline });
  assert.equal(cluster.state.standby?.timeline, 3);
  cluster.apply(follow(current(cluster)));
  cluster.refused({ type: "upstreamTimeline", since: former, timeline: 4 }, "stale-token");
});
