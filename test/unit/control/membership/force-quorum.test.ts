import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { disablesSubscriptions } from "../../../../src/control/failover/lineage/subscriptions.js";
import {
  type ClusterIdentity,
  forceQuorum,
  isCompeting,
  mayLackAcknowledged,
} from "../../../../src/control/membership/force-quorum.js";
import { leaderInput, position, quorumCluster, silent } from "../fixtures.js";

const options = { selfId: 2, incarnation: "new", clusterId: "new cluster", index: 90, atMs: 1 };

test("force-quorum keeps tokens and leases, drops the other members and the guarantee, and records this", () => {
  const cluster = quorumCluster();
  cluster.apply({ type: "removeMember", id: 3 });
  cluster.apply({ type: "pause", paused: true });
  cluster.apply({ type: "maintenance", id: 2, on: true });
  const { state } = cluster;
  const forced = decodeState(encodeState(forceQuorum(state, options)));
  assert.deepEqual(
    forced.members.map(({ name, incarnation }) => [name, incarnation]),
    [["b", "new"]],
  );
  assert.equal(forced.members[0]?.maintenance, undefined, "nobody else is left to be promoted");
  assert.deepEqual([forced.clusterId, forced.paused, forced.leaving], ["new cluster", false, []]);
  assert.deepEqual(forced.superseded, [state.clusterId]);
  assert.deepEqual(
    [forced.durability.mode, forced.durability.members, forced.durability.inForce],
    ["quorum", [], null],
  );
  assert.equal(forced.durability.version, state.durability.version + 1);
  assert.deepEqual([forced.current, forced.lastGranted, forced.nextNodeId], [state.current, state.lastGranted, 4]);
  assert.match(forced.history.at(-1)?.text ?? "", /on node b, which replaced cluster cluster .*\(a, c\)/);
});

test("force-quorum keeps the pooler keys, unless the operator revokes them", () => {
  const cluster = quorumCluster();
  cluster.apply({ type: "poolerKey", digest: "key", valid: true });
  assert.deepEqual(forceQuorum(cluster.state, options).poolerKeys, ["key"]);
  assert.equal(forceQuorum(cluster.state, { ...options, revokesPoolerKeys: true }).poolerKeys, undefined);
});

test("the survivor replaces the abandoned primary once its lease has expired", () => {
  const state = forceQuorum(quorumCluster().state, options);
  const alone = { selfId: 2, raft: { voters: [2], progress: [] }, ...silent };
  const begun = decideLeader(leaderInput(state, alone));
  assert.ok(begun.type === "propose" && begun.command.type === "begin", begun.type);
  const index = 91;
  const token = { term: 5, index };
  const recruit = {
    ...state,
    current: token,
    phase: {
      kind: "recruit",
      from: state.current,
      reason: "lease-expired",
      target: null,
      waitLsn: null,
      allowDataLoss: false,
    },
  } as const;
  const reports = new Map([[2, position({ token: state.current })]]);
  const chosen = decideLeader(leaderInput(recruit, { ...alone, reports, firstReportMs: 0 }));
  assert.ok(chosen.type === "propose" && chosen.command.type === "promote" && chosen.command.node === 2);
  assert.ok(!("next" in chosen), "the grant waits for the old lease");
});

test("force-quorum refuses a node that is not a member", () => {
  assert.throws(() => forceQuorum(quorumCluster().state, { ...options, selfId: 9 }), /member 9 is not a data node/);
});

test("in quorum mode the survivor may lack acknowledged commits, unless every member of the set had to confirm them", () => {
  const { state } = quorumCluster();
  const { durability } = state;
  const within = (acks: number, members = durability.members) =>
    mayLackAcknowledged({ ...state, durability: { ...durability, acks, members } }, 2);
  assert.deepEqual([within(1), within(2), within(1, [1, 3])], [true, false, true]);
  assert.equal(mayLackAcknowledged({ ...state, durability: { ...durability, inForce: null } }, 2), false);
});

test("force-quorum refuses a witness", () => {
  assert.throws(() => forceQuorum(quorumCluster(["a", "w", "c"]).state, options), /member 2 is not a data node/);
});

test("force-quorum revokes every join token", () => {
  const cluster = quorumCluster();
  for (const hash of ["one", "two"]) cluster.apply({ type: "createJoinToken", hash, expiresMs: 1000, uses: 1 });
  assert.deepEqual(
    forceQuorum(cluster.state, options).joinTokens?.map(({ revoked }) => revoked),
    [true, true],
  );
});

test("the forced state is unchanged by a snapshot", () => {
  const forced = forceQuorum(quorumCluster().state, options);
  assert.deepEqual(decodeState(encodeState(forced)), forced);
});

test("only another cluster of the same database competes, unless it has been superseded", () => {
  const own = { clusterId: "own", systemIdentifier: "7" };
  const competes = (change: Partial<ClusterIdentity>) => isCompeting({ ...own, ...change }, own, ["old"]);
  assert.equal(competes({ clusterId: "other" }), true);
  for (const change of [{}, { clusterId: "old" }, { clusterId: null }, { clusterId: "other", systemIdentifier: "8" }]) {
    assert.equal(competes(change), false, JSON.stringify(change));
  }
});

test("only the first primary after force-quorum disables the subscriptions, and not if it was the only data node", () => {
  const { state } = quorumCluster();
  const forced = forceQuorum(state, options);
  const later = { term: (state.current?.term ?? 0) + 1, index: options.index + 1 };
  assert.equal(disablesSubscriptions(state, state.current), false);
  assert.equal(disablesSubscriptions(forced, state.current), true);
  assert.equal(disablesSubscriptions(forced, later), false);
  const generation = { number: 2, token: later, operation: 1, holders: [1], endLsn: "0/500" };
  assert.equal(disablesSubscriptions({ ...forced, generation }, null), false);
  const alone = { ...state, members: state.members.filter(({ id }) => id === options.selfId) };
  assert.equal(disablesSubscriptions(forceQuorum(alone, options), state.current), false);
});
