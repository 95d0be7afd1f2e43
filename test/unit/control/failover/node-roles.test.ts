// What a node does as the founder, the holder, a standby, or a member of a standby cluster.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { NodeAction } from "../../../../src/control/failover/decisions.js";
import { decideNode, isUrgent } from "../../../../src/control/failover/node.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import { type Cluster, newCluster, newMember, nodeInput, quorumCluster, steadyCluster } from "../fixtures.js";
import { current, promoted, standbyCluster } from "../standby-cluster/builders.js";

type Change = NonNullable<Parameters<typeof nodeInput>[1]>;

function expect<K extends NodeAction["type"]>(type: K, { state }: Pick<Cluster, "state">, change: Change = {}) {
  const action = decideNode(nodeInput(state, change));
  assert.equal(action.type, type, action.text);
  return action as Extract<NodeAction, { type: K }>;
}

/** Grants `node` the lease in a failover from the first primary. */
function granted(cluster: ReturnType<typeof steadyCluster>, node: number) {
  cluster.begin();
  const token = cluster.promote(node, cluster.first);
  cluster.grant();
  return token;
}

describe("a node whose log is stale", () => {
  test("does nothing if it has followed or held a newer token", () => {
    const cluster = steadyCluster();
    const stale = { state: cluster.state };
    const second = cluster.failover(2, cluster.first, 3, "0/200");
    expect("none", stale, { promotedUnder: second, server: { inRecovery: false } });
    expect("none", stale, { selfId: 3, pointedAt: second, server: { markerToken: cluster.first } });
  });

  test("is told apart from a node that waits for the first primary", () => {
    const { first } = steadyCluster();
    for (const state of [emptyControlState(), newCluster().state]) {
      assert.match(expect("none", { state }).text, /first primary/);
      assert.match(expect("none", { state }, { pledge: first }).text, /catch up/);
    }
  });

  test("does not stop its server before the log names a primary", () => {
    expect("none", newCluster(["a"]), { server: { inRecovery: false } });
  });
});

describe("a running database", () => {
  const running = { selfId: 1, server: { inRecovery: false } };
  const recruiting = () => {
    const cluster = newCluster();
    cluster.begin({ reason: "bootstrap" });
    return cluster;
  };

  test("is adopted on the founding node, and keeps running until it opens", () => {
    const cluster = recruiting();
    assert.deepEqual(expect("adopt", cluster, running).token, current(cluster));
    cluster.promote(1, null);
    expect("none", cluster, running);
    cluster.grant();
    expect("promote", cluster, running);
  });

  test("is not adopted on another node, or in recovery", () => {
    expect("demote", recruiting(), { ...running, selfId: 2 });
    expect("pledge", recruiting(), { selfId: 1 });
  });

  test("is stopped once another node has been chosen, even if the founding node is chosen later", () => {
    const cluster = recruiting();
    cluster.promote(2, null);
    expect("demote", cluster, running);
    cluster.begin();
    expect("demote", cluster, running);
    cluster.promote(1, null);
    expect("demote", cluster, running);
  });

  test("is stopped if it was the primary before the cluster became a standby cluster", () => {
    expect("demote", promoted(false), { ...running, promotedUnder: steadyCluster().first });
  });
});

describe("during a failover", () => {
  test("the old primary releases its lease once, and only if its server is known to be in recovery", () => {
    const cluster = steadyCluster();
    const old = { selfId: 1, promotedUnder: cluster.first, pledgedFor: cluster.begin() };
    expect("release", cluster, old);
    expect("none", cluster, { ...old, server: { reachable: false, inRecovery: null } });
    cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
    expect("none", cluster, old);
  });

  test("a node does not release a lease under which it has no record of a promotion", () => {
    const cluster = steadyCluster();
    granted(cluster, 2);
    expect("none", cluster, { pledgedFor: cluster.begin() });
  });

  test("there is nothing to release before the first grant", () => {
    const cluster = newCluster();
    expect("none", cluster, { pledgedFor: cluster.begin({ reason: "bootstrap" }) });
  });

  test("only a pledge in candidate selection, a promotion and the opening after a proof skip a new poll", () => {
    const cluster = steadyCluster();
    const steady = cluster.state;
    cluster.begin();
    const urgent = (type: NodeAction["type"], before: NodeAction["type"], state = cluster.state) =>
      isUrgent({ type } as NodeAction, before, state);
    assert(urgent("pledge", "none"));
    assert(urgent("promote", "none", steady));
    assert(urgent("open", "proveSyncList", steady));
    assert(!urgent("pledge", "none", steady));
    assert(!urgent("release", "pledge"));
    assert(!urgent("open", "none", steady));
    assert(!urgent("settle", "proveSyncList", steady));
  });
});

describe("the holder", () => {
  const open = (cluster: Cluster, selfId = 1) => {
    const token = current(cluster);
    const server = { inRecovery: false, markerToken: token };
    return { selfId, promotedUnder: token, lease: { token, live: true, open: true }, server };
  };
  /** The agent has restarted, and the lease in shared memory is still open. */
  const notRenewing = { token: null, live: true, open: true };

  test("neither opens nor stops a primary that does not answer", () => {
    const server = { reachable: false, inRecovery: false };
    const cluster = steadyCluster();
    expect("none", cluster, { selfId: 1, promotedUnder: cluster.first, server });
  });

  test("resumes its lease after an agent restart, before it prepares a switchover", () => {
    const cluster = steadyCluster();
    expect("promote", cluster, { ...open(cluster), lease: notRenewing });
    cluster.apply({ type: "handover", from: cluster.first, target: 2 });
    expect("promote", cluster, { ...open(cluster), lease: notRenewing });
    assert.equal(expect("switchover", cluster, open(cluster)).text, "switching over to b");
  });

  test("switches over to the most advanced node if none is named", () => {
    const cluster = steadyCluster();
    cluster.apply({ type: "handover", from: cluster.first, target: null });
    assert.match(expect("switchover", cluster, open(cluster)).text, /most advanced node/);
  });

  test("keeps its synchronous list while it resumes its lease", () => {
    const cluster = quorumCluster();
    const sync = { list: { members: [2, 3], acks: 1 }, provenLsn: null };
    expect("promote", cluster, { ...open(cluster), lease: notRenewing, sync });
  });

  test("repeats the opening until both its server and the log record it", () => {
    const cluster = steadyCluster();
    const token = granted(cluster, 2);
    expect("promote", cluster, open(cluster, 2));
    cluster.opened(3, "0/200");
    expect("promote", cluster, { ...open(cluster, 2), lease: { token, live: true, open: false } });
    expect("none", cluster, open(cluster, 2));
  });

  test("is promoted before it writes its marker, even if it already has the lease and the list", () => {
    const cluster = quorumCluster();
    const token = granted(cluster, 2);
    const sync = { list: { members: [1, 3], acks: 1 }, provenLsn: null };
    expect("promote", cluster, { lease: { token, live: true, open: false }, sync });
  });
});

describe("a standby", () => {
  test("is not copied again at an operator's request until the primary has opened", () => {
    const cluster = quorumCluster();
    const token = granted(cluster, 3);
    cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
    const asked = { isRecloneAsked: true, server: { markerToken: cluster.first, timeline: 2, replayLsn: "0/200" } };
    expect("follow", cluster, asked);
    cluster.opened(3, "0/200");
    assert.equal(expect("rejoin", cluster, asked).method, "rebuild");
  });

  test("does not wait for a witness before it follows the new primary", () => {
    const cluster = steadyCluster(["a", "w", "c"]);
    const selfId = cluster.add(newMember("d"));
    cluster.failover(3, cluster.first, 3, "0/200");
    expect("follow", cluster, { selfId, pointedAt: cluster.first, server: { markerToken: cluster.first } });
  });

  test("neither follows nor rejoins without a replay position", () => {
    const cluster = steadyCluster();
    cluster.failover(3, cluster.first, 3, "0/200");
    expect("none", cluster, { pointedAt: cluster.first, server: { markerToken: cluster.first, replayLsn: null } });
  });

  test("names no shared timeline for a rejoin if the log records none", () => {
    const action = expect("rejoin", steadyCluster(), { server: { replayLsn: "0/101" } });
    assert(!("sharedTimeline" in action));
  });
});

describe("in a standby cluster", () => {
  test("the standby leader tracks the upstream, and the others track the leader", () => {
    const cluster = standbyCluster();
    assert.equal(expect("track", cluster, { selfId: 1 }).source, null);
    assert.equal(expect("track", cluster, { selfId: 2 }).source?.name, "a");
    expect("track", cluster, { pointedAt: current(cluster) });
  });

  test("a node waits until its log is current and the leader is a member", () => {
    const cluster = standbyCluster();
    expect("none", cluster, { caughtUp: false });
    cluster.apply({ type: "removeMember", id: 1 });
    expect("none", cluster);
  });

  test("the first primary disconnects from the upstream before its promotion, and not after it", () => {
    const cluster = promoted(true);
    const token = current(cluster);
    cluster.grant();
    expect("pledge", cluster, { selfId: 1 });
    expect("promote", cluster, { selfId: 1, pledgedFor: token });
    expect("promote", cluster, { selfId: 1, promotedUnder: token, server: { inRecovery: false } });
  });

  test("after the promotion, a node compares histories until it has followed a primary of this cluster", () => {
    const cluster = promoted(true);
    const token = current(cluster);
    cluster.grant();
    cluster.opened(5, "0/400");
    const server = { timeline: 4, replayLsn: "0/400" };
    assert.equal(expect("track", cluster, { server }).source?.name, "a");
    expect("track", cluster, { server, pointedAt: current(standbyCluster()) });
    expect("follow", cluster, { server, pointedAt: token });
  });
});

test("a standby whose change of upstream failed replays its WAL before the next attempt", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  const second = cluster.failover(3, cluster.first, 3, "0/200");
  const server = { markerToken: cluster.first, replayLsn: "0/200", replayDone: false, streaming: false };
  const failed = { pointedAt: second, server: { ...server, followingToken: cluster.first } };
  expect("pledge", cluster, failed);
  const waiting = expect("none", cluster, { ...failed, pledgedFor: second });
  assert.match(waiting.text, /until all local WAL is replayed/);
  expect("follow", cluster, { pointedAt: second, server: { ...server, followingToken: null } });
});
