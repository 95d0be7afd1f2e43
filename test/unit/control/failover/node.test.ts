import assert from "node:assert/strict";
import { test } from "node:test";
import { memberViews, splitAddress } from "../../../../src/control/diagnosis/view.js";
import type { DataVerdict } from "../../../../src/control/failover/data-check.js";
import type { NodeAction, NodeInput } from "../../../../src/control/failover/decisions.js";
import { leaseTimings } from "../../../../src/control/failover/lease.js";
import { describeManualPromotion, markerOf } from "../../../../src/control/failover/lineage/lineage.js";
import { decideNode } from "../../../../src/control/failover/node.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { HeardGossip } from "../../../../src/control/peers/heard.js";
import type { Member } from "../../../../src/control/state/member.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, gossip, newCluster, nodeInput, quorumCluster, steadyCluster } from "../fixtures.js";

function rejoins(action: NodeAction): string {
  assert.equal(action.type, "rejoin", `${action.type}: ${action.text}`);
  return (action as Extract<NodeAction, { type: "rejoin" }>).method;
}

function is(action: NodeAction, type: NodeAction["type"]): void {
  assert.equal(action.type, type, action.text);
}

/** Node 2. */
function tagNofailover(cluster: Cluster): void {
  const member = cluster.state.members.find(({ id }) => id === 2) as Member;
  cluster.apply({ type: "updateMember", member: { ...member, tags: { ...member.tags, nofailover: true } } });
}

const next = (token: Token): Token => ({ term: token.term, index: token.index + 1000 });

test("a removed node stops streaming permanently, and a node that is not yet in the log waits", () => {
  const cluster = steadyCluster();
  const following = { pointedAt: cluster.first, server: { followingToken: cluster.first, streaming: true } };
  const away = decideNode(nodeInput(cluster.state, { removedAt: 40, ...following }));
  is(away, "leave");
  cluster.apply({ type: "removeMember", id: 2 });
  is(decideNode(nodeInput(cluster.state, following)), "leave");
  is(decideNode(nodeInput(cluster.state, { server: { followsUnknown: true } })), "leave");
  const left = decideNode(nodeInput(cluster.state, { pointedAt: cluster.first }));
  assert.deepEqual([left.type, left.text], ["none", "this node was removed from the cluster"]);
  is(decideNode(nodeInput(cluster.state, { server: { inRecovery: false } })), "demote");
  cluster.begin();
  is(decideNode(nodeInput(cluster.state)), "none");
  const early = decideNode(nodeInput(cluster.state, { selfId: 4, server: { followsUnknown: true } }));
  assert.deepEqual([early.type, /not in it yet/.test(early.text)], ["none", true]);
});

test("steady: an open primary writes its marker again when it is gone", () => {
  const { state, first } = steadyCluster();
  const open = { selfId: 1, promotedUnder: first, lease: { token: first, open: true, live: true } };
  const server = { inRecovery: false, markerToken: first };
  is(decideNode(nodeInput(state, { ...open, server })), "none");
  is(decideNode(nodeInput(state, { ...open, server: { ...server, markerToken: null } })), "mark");
});

test("F9: recruit: a standby pledges, then waits", () => {
  const cluster = steadyCluster();
  const token = cluster.begin({ waitLsn: "0/300" });
  const action = decideNode(nodeInput(cluster.state));
  assert.deepEqual([action.type, "waitLsn" in action && action.waitLsn], ["pledge", "0/300"]);
  is(decideNode(nodeInput(cluster.state, { pledge: token, pledgedFor: token })), "none");
  // The pledge of an earlier life of the agent is kept, but has to be proven and reported again.
  is(decideNode(nodeInput(cluster.state, { pledge: token })), "pledge");
});

test("recruit: only candidates and synchronous standbys must replay delayed WAL", () => {
  const cluster = steadyCluster();
  const keepsDelay = () => {
    const action = decideNode(nodeInput(cluster.state));
    return action.type === "pledge" && action.keepsDelay;
  };
  cluster.begin();
  assert.equal(keepsDelay(), false);
  tagNofailover(cluster);
  assert.equal(keepsDelay(), true);
  cluster.state = { ...cluster.state, durability: { ...cluster.state.durability, members: [1, 2, 3] } };
  assert.equal(keepsDelay(), false, "it is still in the set that commits wait for");
});

test("steady: stalled replay delays following only on a node that nothing depends on", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/200", text: "" });
  cluster.failover(3, cluster.first, 3, "0/200");
  const held = (standsStillForMs: number, followingToken: Token | null) =>
    decideNode(
      nodeInput(cluster.state, {
        pointedAt: cluster.first,
        server: { followingToken, replayDone: false, standsStillForMs },
      }),
    );
  is(held(0, null), "none");
  is(held(3000, null), "pledge");
  tagNofailover(cluster);
  is(held(0, cluster.first), "pledge");
  is(held(3000, null), "none");
});

test("steady: a delayed standby that has passed the switch point is rewound without waiting for its delay", () => {
  const cluster = steadyCluster();
  cluster.failover(3, cluster.first, 3, "0/200");
  tagNofailover(cluster);
  const delayedAt = (replayLsn: string) =>
    decideNode(
      nodeInput(cluster.state, {
        pointedAt: cluster.first,
        server: {
          followingToken: null,
          markerToken: cluster.first,
          timeline: 2,
          replayLsn,
          replayDone: false,
          standsStillForMs: 3000,
        },
      }),
    );
  is(delayedAt("0/200"), "none");
  assert.equal(rejoins(delayedAt("0/280")), "rewind");
});

test("recruit and promoted: a server that is not in recovery is stopped", () => {
  const cluster = steadyCluster();
  const old = { selfId: 1, promotedUnder: cluster.first, server: { inRecovery: false } };
  cluster.begin();
  is(decideNode(nodeInput(cluster.state, old)), "demote");
  cluster.promote(2, cluster.first);
  is(decideNode(nodeInput(cluster.state, old)), "demote");
});

test("a restarted holder pledges before it releases its lease", () => {
  const cluster = steadyCluster();
  const token = cluster.begin();
  const old = { selfId: 1, promotedUnder: cluster.first };
  is(decideNode(nodeInput(cluster.state, old)), "pledge");
  const action = decideNode(nodeInput(cluster.state, { ...old, pledge: token, pledgedFor: token }));
  assert.deepEqual([action.type, "token" in action && action.token], ["release", cluster.first]);
});

test("a copy of the holder's machine does not release a lease that the original may still hold", () => {
  const cluster = steadyCluster();
  const { waitOutMs } = leaseTimings(cluster.state.leaseMs);
  const copy = (ledForMs: number) => ({ selfId: 1, promotedUnder: cluster.first, promotedElsewhere: { ledForMs } });
  is(decideNode(nodeInput(cluster.state, copy(waitOutMs - 1))), "none");
  is(decideNode(nodeInput(cluster.state, copy(waitOutMs))), "release");
  const token = cluster.begin();
  const pledged = { pledge: token, pledgedFor: token };
  is(decideNode(nodeInput(cluster.state, { ...copy(0), ...pledged })), "none");
  is(decideNode(nodeInput(cluster.state, { ...copy(waitOutMs), ...pledged })), "release");
});

test("promoted: the chosen node does nothing before the grant", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  is(decideNode(nodeInput(cluster.state, { pledge: token })), "none");
  cluster.grant();
  const action = decideNode(nodeInput(cluster.state, { pledge: token }));
  assert.deepEqual([action.type, "parent" in action && action.parent], ["promote", cluster.first]);
});

test("holder: a server found in recovery after its promotion releases the lease and waits", () => {
  const cluster = steadyCluster();
  const input = { selfId: 1, promotedUnder: cluster.first };
  is(decideNode(nodeInput(cluster.state, input)), "release");
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  is(decideNode(nodeInput(cluster.state, input)), "none");
  is(decideNode(nodeInput(cluster.state, { ...input, server: { inRecovery: false } })), "demote");
});

test("holder: a promoted server proceeds until it is writable, and switches over on request", () => {
  const cluster = steadyCluster();
  const token = cluster.first;
  const input = { selfId: 1, promotedUnder: token, server: { inRecovery: false } };
  is(decideNode(nodeInput(cluster.state, input)), "promote");
  const open = {
    ...input,
    server: { inRecovery: false, markerToken: token },
    lease: { token, live: true, open: true },
  };
  is(decideNode(nodeInput(cluster.state, open)), "none");
  is(decideNode(nodeInput(cluster.state, { ...open, promotedUnder: null })), "demote");
  cluster.apply({ type: "handover", from: token, target: 2 });
  is(decideNode(nodeInput(cluster.state, open)), "switchover");
});

test("F9: an agent that is behind its own durable state does nothing, even on a healthy primary", () => {
  const cluster = steadyCluster();
  const promotedUnder = cluster.begin();
  const primary = { selfId: 2, promotedUnder, server: { inRecovery: false } };
  is(decideNode(nodeInput(newCluster().state, primary)), "none");
  is(decideNode(nodeInput(cluster.state, primary)), "none");
  cluster.promote(2, cluster.first);
  is(decideNode(nodeInput(cluster.state, primary)), "none");
  cluster.grant();
  is(decideNode(nodeInput(cluster.state, primary)), "promote");
  is(decideNode(nodeInput(cluster.state, { ...primary, pledge: next(promotedUnder) })), "none");
});

// Tests invariant no-token-no-primary.
test("when another node is primary, a server out of recovery is stopped, member or not", () => {
  const { state } = steadyCluster();
  is(decideNode(nodeInput(state, { server: { inRecovery: false } })), "demote");
  is(decideNode(nodeInput(state, { selfId: 9, server: { inRecovery: false } })), "demote");
  is(decideNode(nodeInput(state, { selfId: 9 })), "none");
});

test("a standby follows only a primary that has written its marker", () => {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(3, cluster.first);
  cluster.grant();
  is(decideNode(nodeInput(cluster.state, { server: { markerToken: cluster.first } })), "none");
});

test("a standby leaves the old primary once another is granted the lease, even if it receives no WAL", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(3, cluster.first);
  cluster.grant();
  const decision = (streaming: boolean) => {
    const server = { followingToken: cluster.first, markerToken: cluster.first, streaming };
    return decideNode(nodeInput(cluster.state, { pointedAt: cluster.first, server }));
  };
  is(decision(false), "pledge");
  is(decision(true), "pledge");
  cluster.apply({ type: "opened", token, timeline: 3, forkLsn: "0/200" });
  is(decision(false), "pledge");
});

test("a standby that received more WAL from the old primary after recording the new one is rewound", () => {
  const cluster = steadyCluster();
  cluster.failover(3, cluster.first, 3, "0/200");
  const timeline = cluster.state.promotions[0]?.timeline as number;
  const decision = (replayLsn: string) => {
    const server = { markerToken: cluster.first, timeline, replayLsn };
    return decideNode(nodeInput(cluster.state, { pointedAt: cluster.state.current, server }));
  };
  is(decision("0/200"), "follow");
  is(decision("0/208"), "rejoin");
});

test("F9: a standby that missed the election pledges before it follows, even after a release", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  cluster.failover(3, cluster.first, 3, "0/200");
  const decision = (followingToken: Token | null) => {
    const server = { followingToken, markerToken: cluster.first };
    return decideNode(nodeInput(cluster.state, { pointedAt: cluster.first, server }));
  };
  is(decision(cluster.first), "pledge");
  is(decision(null), "follow");
});

test("in quorum mode all standbys follow before the opening, which waits for them", () => {
  const cluster = quorumCluster(["a", "b", "c", "d", "e"], 2);
  const { first } = cluster;
  const types = () =>
    [2, 4, 5].map((selfId) => {
      const { state } = cluster;
      const server = { followingToken: null, markerToken: first };
      return decideNode(nodeInput(state, { selfId, pointedAt: first, pledgedFor: state.current, server })).type;
    });
  cluster.begin();
  const token = cluster.promote(3, first);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  assert.deepEqual(types(), ["follow", "follow", "follow"]);
  cluster.apply({ type: "opened", token, timeline: 3, forkLsn: "0/200" });
  assert.deepEqual(types(), ["follow", "follow", "follow"]);
});

test("a standby that streams from an older primary leaves it before its position is checked for divergence", () => {
  const cluster = steadyCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  const server = { followingToken: cluster.first, markerToken: cluster.first, streaming: true };
  is(decideNode(nodeInput(cluster.state, { pointedAt: cluster.first, server })), "pledge");
  const left = { ...server, followingToken: null };
  is(decideNode(nodeInput(cluster.state, { pointedAt: cluster.first, pledgedFor: second, server: left })), "follow");
  is(decideNode(nodeInput(cluster.state, { server: { followingToken: second } })), "none");
});

test("a node with a new identity disconnects its server and follows under that identity", () => {
  const { state, first } = steadyCluster();
  const server = { followsUnknown: true, streaming: true, replayDone: false, markerToken: first };
  is(decideNode(nodeInput(state, { server })), "pledge");
  is(decideNode(nodeInput(state, { pledge: first, pledgedFor: first, server: { markerToken: first } })), "follow");
});

test("a standby that keeps rejecting connections resumes following only its previous primary", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const decision = (change: Partial<NodeInput> = {}, server: object = {}) => {
    return decideNode(nodeInput(cluster.state, { pointedAt: first, ...change, server: { ...closed, ...server } }));
  };
  is(decision(), "follow");
  is(decision({}, { rejectingForMs: 2999 }), "none");
  is(decision({ caughtUp: false }), "none");
  is(decision({ pointedAt: null }), "none");
  is(decision({}, { followingToken: first }), "none");
  cluster.begin();
  is(decision(), "pledge");
  cluster.promote(3, first);
  cluster.grant();
  cluster.opened(3, "0/200");
  is(decision({}, { followingToken: first }), "pledge");
  is(decision(), "none");
});

/** What is seen of a server that lets nobody in. */
const closed = {
  reachable: false,
  inRecovery: null,
  markerToken: null,
  replayLsn: null,
  replayDone: false,
  rejectingForMs: 3000,
};

/** The same, when it is known to have replayed all that it has. */
const known = { ...closed, inRecovery: true, replayDone: true };

test("a former primary or its standby that rejects connections is checked once its position is known", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const second = cluster.failover(3, first, 3, "0/200");
  const decision = (change: Partial<NodeInput>, server: object = {}) => {
    const seen = { ...known, markerToken: first, replayLsn: "0/200", ...server };
    return decideNode(nodeInput(cluster.state, { ...change, server: seen }));
  };
  is(decision({ pointedAt: first }), "follow");
  assert.equal(rejoins(decision({ pointedAt: first }, { replayLsn: "0/201" })), "rewind");
  assert.equal(rejoins(decision({ selfId: 1, promotedUnder: first }, { replayLsn: "0/201" })), "rewind");
  assert.equal(rejoins(decision({ pointedAt: first }, { rejoining: true })), "rebuild");
  is(decision({ pointedAt: second }, { rejoining: true }), "follow");
  const atFork = { followingToken: second, timeline: 2 };
  assert.equal(rejoins(decision({ pointedAt: second }, atFork)), "restart", "it is told to go over, and does not");
  is(decision({ pointedAt: second }, { ...atFork, timeline: 3 }), "none");
  const unknown = { inRecovery: null, markerToken: null, replayLsn: null };
  assert.equal(
    rejoins(decision({ pointedAt: first }, unknown)),
    "rewind",
    "the log does not know what its WAL belongs to",
  );
  assert.equal(rejoins(decision({ pointedAt: first }, { ...unknown, rejoining: true })), "rebuild");
  is(decision({ pointedAt: first }, closed), "none");
  is(decision({ pointedAt: first, caughtUp: false }), "none");
});

test("a node that rejects connections follows once the marker is written, since the primary may need it", () => {
  const cluster = quorumCluster();
  const { first } = cluster;
  cluster.begin();
  cluster.promote(3, first);
  cluster.grant();
  const decision = () => {
    const server = { ...known, markerToken: first, replayLsn: "0/150" };
    return decideNode(nodeInput(cluster.state, { pointedAt: first, pledgedFor: cluster.state.current, server }));
  };
  is(decision(), "none");
  cluster.apply({ type: "marked", token: cluster.state.current ?? first, timeline: 3, forkLsn: "0/200" });
  is(decision(), "follow");
});

test("a node that rejects connections releases its lease, and is promoted, once its position is known", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const decision = (change: Partial<NodeInput>, server: object = known) => {
    const seen = { ...server, markerToken: first, replayLsn: "0/150" };
    return decideNode(nodeInput(cluster.state, { ...change, server: seen }));
  };
  is(decision({ selfId: 1, promotedUnder: first }), "release");
  is(decision({ selfId: 1, promotedUnder: first }, closed), "none");
  const token = cluster.begin();
  is(decision({ selfId: 2, pointedAt: first }), "pledge");
  cluster.promote(2, first);
  cluster.grant();
  is(decision({ selfId: 2, pointedAt: first }), "promote");
  is(decision({ selfId: 2, pointedAt: first }, closed), "none");
  is(decision({ selfId: 2, promotedUnder: token }), "release");
});

test("the marker of an unreachable server is inferred from its timeline", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const second = cluster.failover(3, first, 3, "0/200");
  assert.deepEqual(markerOf(cluster.state, second, 3), second);
  assert.deepEqual(markerOf(cluster.state, second, 2), first, "it has not come to the fork yet");
  assert.equal(
    markerOf(cluster.state, first, 3),
    undefined,
    "another promotion than it followed has made that timeline",
  );
  assert.equal(markerOf(cluster.state, null, 2), undefined);
  const third = cluster.begin();
  cluster.promote(2, second);
  cluster.grant();
  assert.deepEqual(markerOf(cluster.state, third, 3), second, "it has not left recovery");
  assert.deepEqual(markerOf(cluster.state, third, 4), third, "it may have acknowledged commits");
  assert.deepEqual(markerOf(cluster.state, third, 4, false), second, "it is a primary that has not opened");
  const durability = { ...cluster.state.durability, inForce: { token: first, lsn: "0/100" } };
  assert.deepEqual(markerOf({ ...cluster.state, durability }, third, 4), second, "it would have recorded its timeline");
});

test("a standby that is stuck at the timeline switch point is restarted", () => {
  const cluster = steadyCluster();
  const token = cluster.failover(3, cluster.first, 3, "0/200");
  const decision = (change: object = {}) => {
    const server = { followingToken: token, timeline: 2, receiverWaitsForMs: 3000, ...change };
    return decideNode(nodeInput(cluster.state, { pointedAt: token, server }));
  };
  const action = decision();
  assert.deepEqual([rejoins(action), "unpromotedOn" in action && action.unpromotedOn], ["restart", 2]);
  is(decision({ receiverWaitsForMs: 2999 }), "none");
  is(decision({ timeline: null }), "none");
});

test("a standby that an archive has taken past the switch point of its new primary is rewound", () => {
  const cluster = steadyCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  const decision = (change: object) => {
    const followingToken = cluster.state.current;
    const server = { followingToken, timeline: 2, replayLsn: "0/300", standsStillForMs: 3000, ...change };
    return decideNode(nodeInput(cluster.state, { pointedAt: followingToken, server }));
  };
  assert.equal(rejoins(decision({})), "rewind");
  is(decision({ standsStillForMs: 2999 }), "none");
  is(decision({ replayLsn: "0/200" }), "none");
  is(decision({ timeline: 3 }), "none");
  // Its timeline was left before the newest fork.
  cluster.failover(1, second, 4, "0/400");
  assert.equal(rejoins(decision({})), "rewind");
  is(decision({ timeline: 3 }), "none");
});

test("F23: divergence is not checked until all local WAL is replayed", () => {
  const { state, first } = steadyCluster();
  is(decideNode(nodeInput(state, { server: { markerToken: null, replayDone: false } })), "none");
  is(decideNode(nodeInput(state, { pointedAt: first, server: { replayDone: false } })), "follow");
});

/** a opens on TLI 2 at 0/100, c takes over on TLI 3 at 0/200 with a's token as parent. */
function twoPrimaries() {
  const cluster = steadyCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  const judge = (server: object, rest: object = {}) =>
    decideNode(nodeInput(cluster.state, { pledgedFor: second, server: { timeline: 2, ...server }, ...rest }));
  return { cluster, first: cluster.first, second, judge };
}

test("divergence: a node with the current token's marker follows the primary", () => {
  const { second, judge } = twoPrimaries();
  is(judge({ markerToken: second, replayLsn: "9/0", timeline: 3 }), "follow");
});

test("F23: divergence: a node with an ancestor's marker follows up to the switch point and is rewound past it", () => {
  const { first, judge } = twoPrimaries();
  is(judge({ markerToken: first, replayLsn: "0/200" }), "follow");
  assert.equal(rejoins(judge({ markerToken: first, replayLsn: "0/201" })), "rewind");
});

test("divergence: an old primary with WAL that no other node has is rewound", () => {
  const { first, judge } = twoPrimaries();
  const old = { selfId: 1, promotedUnder: first };
  assert.equal(rejoins(judge({ markerToken: first, replayLsn: "0/300" }, old)), "rewind");
  is(judge({ markerToken: first, replayLsn: "0/200" }, old), "follow");
});

test("F20: divergence: the same timeline number under another token is rewound from the shared timeline", () => {
  const { first, judge } = twoPrimaries();
  const action = judge({ markerToken: first, replayLsn: "0/150", timeline: 3 });
  assert.equal(rejoins(action), "rewind");
  assert.equal(action.type === "rejoin" && action.sharedTimeline, 2);
});

test("divergence: a node is rewound if an unopened promotion left no switch point, even on the same timeline number", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const lost = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.failover(3, cluster.first, 3, "0/200");
  const judge = (timeline: number) =>
    decideNode(
      nodeInput(cluster.state, {
        promotedUnder: lost,
        server: { markerToken: cluster.first, replayLsn: "0/150", timeline },
      }),
    );
  assert.equal(rejoins(judge(4)), "rewind");
  assert.equal(rejoins(judge(3)), "rewind");
});

test("divergence: the rewind of a chosen node that may not have been promoted names its timeline", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const lost = cluster.promote(2, cluster.first);
  cluster.grant();
  cluster.failover(3, cluster.first, 3, "0/200");
  const judge = (replayLsn: string, timeline: number) => {
    const server = { markerToken: cluster.first, replayLsn, timeline };
    const action = decideNode(nodeInput(cluster.state, { promotedUnder: lost, server }));
    assert.equal(rejoins(action), "rewind");
    return action.type === "rejoin" ? action.unpromotedOn : null;
  };
  assert.equal(judge("0/200", 2), 2);
  assert.equal(judge("0/200", 4), undefined, "it was promoted");
  assert.equal(judge("0/201", 2), undefined, "it has more than the new primary had");
});

test("divergence: a former primary that ends before its successor's switch point is re-cloned without condition", () => {
  const cluster = steadyCluster();
  const own = cluster.failover(2, cluster.first, 3, "0/200");
  cluster.failover(3, own, 4, "0/400");
  const server = { markerToken: own, replayLsn: "0/300", timeline: 3 };
  const action = decideNode(nodeInput(cluster.state, { promotedUnder: own, server }));
  assert.deepEqual([rejoins(action), "unpromotedOn" in action], ["rebuild", false]);
});

// Checks invariant data-follows-wal.
test("a former primary follows only when its data files are checked, and restarts first after crash recovery", () => {
  const cluster = steadyCluster();
  const own = cluster.failover(2, cluster.first, 3, "0/200");
  cluster.failover(3, own, 4, "0/400");
  const judge = (data: DataVerdict, more = {}) => {
    const server = { markerToken: own, replayLsn: "0/400", timeline: 3, ...more };
    return decideNode(nodeInput(cluster.state, { promotedUnder: own, data, server }));
  };
  is(judge({ kind: "sound" }), "follow");
  is(judge({ kind: "sound" }, { ranCrashRecovery: true }), "restart");
  is(judge({ kind: "pending" }), "none");
  is(judge({ kind: "pending" }, { replayLsn: "0/500" }), "none");
  assert.equal(rejoins(judge({ kind: "sound" }, { replayLsn: "0/500", ranCrashRecovery: true })), "rewind");
  assert.equal(rejoins(judge({ kind: "ahead", why: "" }, { replayLsn: "0/500" })), "rebuild");
  assert.equal(rejoins(judge({ kind: "no-checkpoint", why: "" }, { reachable: false, inRecovery: null })), "rebuild");
});

test("a standby that ends before its minimum recovery point streams again from the same primary, and is re-cloned from another", () => {
  const cluster = steadyCluster();
  const server = { reachable: false, inRecovery: null, replayLsn: null, replayDone: true, rejectingForMs: 5000 };
  const data = { kind: "short", why: "" } as const;
  const judge = () => decideNode(nodeInput(cluster.state, { pointedAt: cluster.first, data, server }));
  is(judge(), "follow");
  cluster.failover(3, cluster.first, 3, "0/200");
  assert.equal(rejoins(judge()), "rebuild");
});

test("divergence: a standby of an abandoned promotion follows only if it has no WAL past either switch point", () => {
  const cluster = steadyCluster();
  const side = cluster.failover(3, cluster.first, 3, "0/200");
  cluster.failover(1, cluster.first, 4, "0/300");
  const judge = (replayLsn: string, timeline = 2, markerToken: Token = cluster.first) =>
    decideNode(nodeInput(cluster.state, { pointedAt: side, server: { markerToken, replayLsn, timeline } }));
  is(judge("0/200"), "follow");
  assert.equal(rejoins(judge("0/250")), "rewind");
  assert.equal(rejoins(judge("0/250", 3, side)), "rewind");
});

test("divergence: a standby of an earlier primary is rewound only if it has WAL past the end of that primary's timeline", () => {
  const cluster = steadyCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  cluster.failover(1, second, 4, "0/400");
  const server = { markerToken: cluster.first, timeline: 3 };
  const judge = (replayLsn: string, pointedAt: Token | null) =>
    decideNode(nodeInput(cluster.state, { pointedAt, server: { ...server, replayLsn } }));
  is(judge("0/250", second), "follow");
  assert.equal(rejoins(judge("0/401", second)), "rewind");
  assert.equal(rejoins(judge("0/250", cluster.first)), "rewind");
});

test("divergence: a node whose history is no longer in the log is rebuilt", () => {
  const { judge } = twoPrimaries();
  assert.equal(rejoins(judge({ markerToken: { term: 0, index: 3 }, replayLsn: "0/50" })), "rebuild");
});

test("without a marker a node follows the first promotion up to its switch point, and is rebuilt otherwise", () => {
  const { state } = steadyCluster();
  is(decideNode(nodeInput(state, { server: { replayLsn: "0/100" } })), "follow");
  assert.equal(rejoins(decideNode(nodeInput(state, { server: { replayLsn: "0/101" } }))), "rebuild");
  const { judge } = twoPrimaries();
  assert.equal(rejoins(judge({ replayLsn: "0/50" })), "rebuild");
});

test("data without a marker is rebuilt if a promotion ended without one and may have written it", () => {
  const cluster = newCluster(["a", "b", "c"], 2000);
  cluster.begin({ reason: "bootstrap" });
  cluster.promote(1, null);
  cluster.grant();
  cluster.begin({ reason: "not-renewed" });
  cluster.promote(1, null);
  cluster.grant();
  cluster.opened(3, "0/100");
  // As far as the fork, and on another timeline than the primary: on one that it has in its history under this number.
  const left = nodeInput(cluster.state, { selfId: 2, server: { replayLsn: "0/100", timeline: 2 } });
  assert.equal(rejoins(decideNode(left)), "rebuild");
});

test("divergence: a manually promoted server is rewound, even from the primary that it followed", () => {
  const { state, first } = steadyCluster();
  const followed = { pointedAt: first, server: { markerToken: first, replayLsn: "0/100", timeline: 1 } };
  is(decideNode(nodeInput(state, followed)), "follow");
  const promoted = { ...followed, server: { ...followed.server, timeline: 3 } };
  assert.equal(rejoins(decideNode(nodeInput(state, promoted))), "rewind");
  const branch = { marker: first, pointedAt: first, promotedUnder: null };
  assert.match(describeManualPromotion(state, { ...branch, timeline: 3 }) ?? "", /on timeline 3, .* promoted by hand/);
  assert.equal(describeManualPromotion(state, { ...branch, timeline: 2 }), null);
});

test("a witness has nothing to do", () => {
  const { state } = steadyCluster(["a", "w"]);
  is(decideNode(nodeInput(state)), "none");
});

test("views: the lag is measured against the primary, and a silent node is shown as unreachable", () => {
  const { state, first } = steadyCluster();
  const lease = { token: first, remainingMs: 900 };
  const primary = gossip(1, { role: "primary", state: "running", writeLsn: "0/300", lease });
  const heard = new Map([
    [1, { receivedAtMs: 900, gossip: primary }],
    [2, { receivedAtMs: 900, gossip: gossip(2) }],
    [3, { receivedAtMs: -500, gossip: gossip(3) }],
  ]);
  const [a, b, c] = memberViews(state, null, heard, 1000);
  assert.deepEqual([a?.role, a?.lsn, a?.lagBytes], ["primary", "0/300", null]);
  assert.deepEqual([b?.role, b?.state, b?.lagBytes, b?.lastSeenMs], ["standby", "streaming", 256, 100]);
  assert.deepEqual([c?.role, c?.state], ["stopped", "unreachable"]);
  assert.deepEqual([b?.host, b?.port, b?.apiUrl], ["b", 7400, "http://b:8008/patroni"]);
  assert.deepEqual(splitAddress("[::1]:7400"), { host: "::1", port: 7400 });
});

test("views: a server without a live lease is not shown as primary", () => {
  const { state } = steadyCluster();
  const fenced = gossip(1, { role: "primary", state: "running", lease: null });
  const [a] = memberViews(state, null, new Map([[1, { receivedAtMs: 1000, gossip: fenced }]]), 1000);
  assert.deepEqual([a?.role, a?.state], ["stopped", "running"]);
});

test("views: lag is measured from the current primary, and is unknown while that primary is silent", () => {
  const cluster = steadyCluster();
  const reported = (id: number, receivedAtMs: number, what: Partial<Gossip>) =>
    [id, { receivedAtMs, gossip: gossip(id, what) }] as const;
  const dead = reported(1, 0, { role: "primary", state: "running", writeLsn: "0/300", token: cluster.first });
  const lagOfC = (heard: HeardGossip, now: number) => memberViews(cluster.state, null, heard, now)[2]?.lagBytes;
  const standby = reported(3, 5000, { replayLsn: "0/300" });
  assert.equal(lagOfC(new Map([dead, standby]), 1000), 0);
  assert.equal(lagOfC(new Map([dead, standby]), 5000), null, "whoever is cut off does not know how far behind it is");
  const token = cluster.failover(2, cluster.first, 2, "0/300");
  const next = reported(2, 5000, { role: "primary", state: "running", writeLsn: "0/900", token });
  assert.equal(lagOfC(new Map([dead, next, standby]), 5000), 0x600, "not from where the dead one had come to");
});

test("F27: views: a collation version that differs from the primary's is reported", () => {
  const { state } = steadyCluster();
  const problems = (...collations: ReadonlyArray<Readonly<Record<string, string>> | undefined>) => {
    const heard = collations.map((versions, index) => {
      const reported = versions === undefined ? gossip(index + 1) : gossip(index + 1, { collations: versions });
      return [index + 1, { receivedAtMs: 900, gossip: reported }] as const;
    });
    return memberViews(state, null, new Map(heard), 1000).map(({ problem }) => problem);
  };
  const [a, b, c] = problems({ libc: "2.36", ICU: "153.120" }, { libc: "2.31", ICU: "153.120" }, { libc: "2.36" });
  assert.deepEqual([a, c], [null, null]);
  assert.match(b ?? "", /^sorts text by libc 2\.31 and not 2\.36 as the primary does: .* REINDEX/);
  assert.deepEqual(problems({ libc: "2.36" }, undefined, {}), [null, null, null], "who does not say, or uses none");
});

test("views: clock skew of minutes is reported regardless of the age of the gossip", () => {
  const { state } = steadyCluster();
  const hour = 3_600_000;
  const heard = new Map([
    [1, { receivedAtMs: 900, gossip: gossip(1, { atMs: 10 * hour }) }],
    [2, { receivedAtMs: 900 - hour, gossip: gossip(2, { atMs: 9 * hour + 2000 }) }],
    [3, { receivedAtMs: 900, gossip: gossip(3, { atMs: 7 * hour }) }],
  ]);
  const [a, b, c] = memberViews(state, null, heard, 1000).map(({ problem }) => problem);
  assert.deepEqual([a, b], [null, null]);
  assert.match(c ?? "", /^has a clock that is 180 min behind the primary's/);
});

test("views: a duplicate agent or server address is reported", () => {
  const { state } = steadyCluster();
  const problems = (change: Partial<Pick<Member, "address" | "dsn">>) => {
    const members = state.members.map((member) => (member.id === 3 ? { ...member, ...change } : member));
    return memberViews({ ...state, members }, null, new Map(), 1000).map(({ problem }) => problem);
  };
  const a = state.members[0];
  assert.ok(a);
  assert.match(problems({ address: a.address })[2] ?? "", /^has the same address as a, .*pg_replica\.peers/);
  assert.match(problems({ dsn: a.dsn })[2] ?? "", /^has the same server as a: .*advertise_dsn/);
  assert.deepEqual(problems({}), [null, null, null]);
});

test("a fresh clone whose data carry a newer marker than the log it has applied waits for the log", () => {
  const cluster = steadyCluster();
  const old = cluster.state;
  const newest = cluster.failover(3, cluster.first, 3, "0/200");
  const clone = { timeline: 3, replayLsn: "0/300", markerToken: newest };
  assert.deepEqual(
    decideNode(nodeInput(old, { server: clone })).type,
    "none",
    "neither an old primary is followed, nor is the clone thrown away",
  );
  assert.equal(decideNode(nodeInput(cluster.state, { server: clone })).type, "follow");
});

test("a former primary whose disk has lost the end of its WAL is re-cloned", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  cluster.failover(2, first, 3, "0/300");
  const backAt = (replayLsn: string, more: Partial<NodeInput> = {}, selfId = 1) => {
    const server = { markerToken: first, timeline: 2, replayLsn, replayDone: true };
    const own = selfId === 1 ? { promotedUnder: first } : { pointedAt: first };
    return decideNode(nodeInput(cluster.state, { selfId, ...own, ...more, server }));
  };
  is(backAt("0/300"), "follow");
  assert.equal(rejoins(backAt("0/2F8")), "rebuild");
  is(backAt("0/2F8", {}, 3), "follow");
  const reached = { token: first, timeline: 2, lsn: "0/400" };
  assert.equal(rejoins(backAt("0/400", { reached })), "rewind");
  assert.equal(rejoins(backAt("0/380", { reached })), "rebuild");
});

test("under the quorum guarantee, a chosen node that has restarted since its report gives up its promotion", () => {
  const chosen = (cluster: Cluster & { first: Token }, hasRestarted: boolean) => {
    const token = cluster.begin();
    cluster.promote(2, cluster.first);
    cluster.grant();
    return decideNode(nodeInput(cluster.state, { pledgeAtStart: hasRestarted ? token : cluster.first }));
  };
  is(chosen(quorumCluster(), true), "release");
  is(chosen(quorumCluster(), false), "promote");
  is(chosen(steadyCluster(), true), "promote");
});
