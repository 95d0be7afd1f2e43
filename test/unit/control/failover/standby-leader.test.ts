import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  defaultCandidate,
  electStandbyLeader,
  keepsUpWithLeader,
  mostAdvanced,
  upstreamPosition,
  walEndOf,
  whyNoStandbyLeader,
} from "../../../../src/control/failover/standby-leader.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Member } from "../../../../src/control/state/member.js";
import { type Cluster, leaderInput, steadyCluster } from "../fixtures.js";
import { current, heard, standbyCluster, tagNofailover, upstream } from "../standby-cluster/builders.js";

type Reported = ReadonlyArray<Partial<Gossip> | null>;

/** Nodes 1, 2 and 3 have just sent `reported`. Node 1 was appointed long ago. */
const input = (reported: Reported, { state }: Cluster = standbyCluster()) =>
  leaderInput(state, { now: 10_000, phaseSinceMs: -10_000, gossip: heard(...reported) });

function elected(given: ReturnType<typeof input>): number | null {
  const action = electStandbyLeader(given);
  return action?.type === "propose" && action.command.type === "standbyLeader" ? action.command.node : null;
}

describe("the end of a node's WAL", () => {
  const end = (reported: Partial<Gossip>, now = 10_000) => walEndOf({ ...input([reported]), now }, 1);

  test("is the later of its received and replayed positions", () => {
    const ends = [null, "0/100", "0/300"].map((receiveLsn) => end({ replayLsn: "0/200", receiveLsn })?.lsn);
    assert.deepEqual(ends, ["0/200", "0/200", "0/300"]);
  });

  test("is unknown unless a running standby has reported it within a lease", () => {
    const unknown: Reported = [{ state: "stopping" }, { state: "rejoining" }, { timeline: null }, { replayLsn: null }];
    for (const reported of unknown) assert.equal(end({ ...reported }), null, JSON.stringify(reported));
    assert.deepEqual([end({}, 11_000), end({}, 11_001)], [{ timeline: 1, lsn: "0/200" }, null]);
  });
});

describe("the ranking", () => {
  test("prefers more WAL, then the present leader, then the higher priority", () => {
    const cluster = standbyCluster();
    const member = cluster.state.members[2] as Member;
    cluster.apply({ type: "updateMember", member: { ...member, tags: { ...member.tags, failoverPriority: 200 } } });
    cluster.apply({ type: "standbyLeader", from: current(cluster), node: 2, text: "" });
    const best = (...reported: Reported) => mostAdvanced(input(reported, cluster))?.id;
    assert.equal(best({ replayLsn: "0/300" }, {}, {}), 1);
    assert.equal(best({}, {}, { replayLsn: "0/300" }), 3);
    assert.equal(best({}, {}, {}), 2);
    assert.equal(best({}, null, {}), 3);
  });

  test("leaves out ineligible nodes, and the leader that is to be replaced", () => {
    const reported = [{ replayLsn: "0/400" }, { replayLsn: "0/300" }, {}];
    assert.equal(mostAdvanced(input(reported), 1)?.id, 2);
    assert.equal(mostAdvanced(input(reported, tagNofailover(standbyCluster(), 2)), 1)?.id, 3);
  });

  test("for a promotion prefers a node with more WAL to the leader, unless it streams from the leader", () => {
    const best = (state: Gossip["state"]) =>
      defaultCandidate(input([{}, { replayLsn: "0/300", state }]), null).best?.id;
    assert.deepEqual([best("in recovery"), best("streaming")], [2, 1]);
  });
});

describe("a standby leader", () => {
  test("is elected if a standby cluster has none, even during a pause", () => {
    const cluster = steadyCluster();
    assert.equal(elected(input([{}, {}], cluster)), null);
    cluster.apply({ type: "pause", paused: true });
    cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
    assert.equal(elected(input([{}, { replayLsn: "0/300" }], cluster)), 2);
  });

  test("is replaced when it becomes ineligible, and stays if no other node can lead", () => {
    const cluster = tagNofailover(standbyCluster(), 1);
    assert.equal(elected(input([{}, {}], cluster)), 2);
    assert.equal(elected(input([{}], cluster)), null);
    assert.match(whyNoStandbyLeader(input([{}], cluster)), /a is tagged nofailover/);
  });

  test("may be silent for one lease after its appointment", () => {
    const after = (ms: number) => elected({ ...input([null, {}]), phaseSinceMs: 10_000 - ms });
    assert.deepEqual([after(1000), after(1001)], [null, 2]);
  });

  test("is replaced if its server has stopped, but not while it is starting", () => {
    const when = (state: Gossip["state"]) => elected(input([{ role: "stopped", state, replayLsn: null }, {}]));
    assert.deepEqual([when("stopped"), when("starting")], [2, null]);
  });

  test("that is not streaming stays if no node is on a higher timeline", () => {
    assert.equal(elected(input([{ state: "in recovery" }, { replayLsn: "0/300" }])), null);
  });

  test("is not replaced by a server that rejects connections unless it is running and has a position", () => {
    const rejecting = { role: "stopped", state: "unreachable" } as const;
    assert.equal(elected(input([null, rejecting])), 2);
    for (const change of [{ state: "stopping" } as const, { timeline: null }, { replayLsn: null }]) {
      assert.equal(elected(input([null, { ...rejecting, ...change }])), null, JSON.stringify(change));
    }
  });
});

test("a node keeps up if it is the running leader, or streams within one segment of it", () => {
  const leader = { replayLsn: "0/1000200", state: "in recovery" } as const;
  const keepsUp = (id: number, ...reported: Reported) => keepsUpWithLeader(input(reported), id);
  assert(keepsUp(1, leader));
  assert(keepsUp(2, leader, { replayLsn: "0/200" }));
  assert(!keepsUp(2, leader, { replayLsn: "0/1FF" }));
  assert(!keepsUp(2, leader, { state: "in recovery" }));
  assert(!keepsUp(2, leader, { replayLsn: null }));
  assert(!keepsUp(2, null, {}));
});

test("lag is measured from the later of the upstream's known position and the leader's, and is otherwise unknown", () => {
  const from = (reported: Partial<Gossip> | null) => upstreamPosition(input([reported]));
  assert.equal(from({ replayLsn: "0/200", upstreamLsn: "0/300" }), "0/300");
  assert.equal(from({ replayLsn: "0/200", upstreamLsn: "0/100" }), "0/200");
  assert.equal(from({ replayLsn: null, upstreamLsn: "0/100" }), "0/100");
  assert.equal(from({ replayLsn: "0/200" }), null);
  assert.equal(from({ replayLsn: "0/200", upstreamLsn: "0/200", upstreamLost: true }), null);
  assert.equal(from(null), null);
});
