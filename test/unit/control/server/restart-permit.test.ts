import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { forceQuorum } from "../../../../src/control/membership/force-quorum.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { wouldFailOver } from "../../../../src/control/server/restart-permit.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { isReleased, unclaimedPermit } from "../../../../src/control/state/queries.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, gossip, leaderInput, silent, steadyCluster } from "../fixtures.js";
import { grantTo, release } from "../leader-fixtures.js";

const permit = (token: Token, shutdownLsn = "0/500"): CommandBody => ({ type: "permitRestart", token, shutdownLsn });
const claim = (token: Token, id: string, shutdownLsn = "0/500"): CommandBody => ({
  type: "claimRestart",
  token,
  shutdownLsn,
  claim: id,
});

function stoppedCluster() {
  const cluster = steadyCluster();
  assert.ok(!("restartPermit" in cluster.state));
  cluster.apply(permit(cluster.first));
  return cluster;
}

// Tests invariant shutdown-continued-once.
test("a permit is claimed by one process, however often the entries are repeated", () => {
  const cluster = stoppedCluster();
  const token = cluster.first;
  cluster.apply(claim(token, "original"));
  cluster.apply(claim(token, "original"));
  cluster.apply(permit(token));
  cluster.refused(claim(token, "clone"), "no-permit");
  cluster.apply(permit(token, "0/900"));
  cluster.apply(permit(token));
  cluster.refused(claim(token, "clone"), "no-permit");
  cluster.apply(claim(token, "next", "0/900"));
  assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
});

test("a failover voids the permit, and waits for the lease only if the permit was claimed", () => {
  for (const isClaimed of [false, true]) {
    const cluster = stoppedCluster();
    if (isClaimed) cluster.apply(claim(cluster.first, "x"));
    cluster.begin();
    assert.equal(isReleased(cluster.state), !isClaimed);
    cluster.refused(claim(cluster.first, "x"), "stale-token");
  }
});

test("a release voids the permit, and force-quorum does not trust it", () => {
  const cluster = stoppedCluster();
  const forced = forceQuorum(cluster.state, { selfId: 2, incarnation: "i", clusterId: "new", index: 99, atMs: 1 });
  assert.equal(forced.restartPermit, undefined);
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  cluster.refused(claim(cluster.first, "x"), "no-permit");
});

function decide({ state }: Cluster, reported: Partial<Gossip>, agoMs: number) {
  const input = leaderInput(state, silent);
  const action = decideLeader({
    ...input,
    gossip: new Map([[1, { receivedAtMs: input.now - agoMs, gossip: gossip(1, reported) }]]),
  });
  return action.type === "propose" && action.command.type === "begin" ? action.command : null;
}

test("the leader waits for a restarting primary only as long as it was asked to", () => {
  const reported = { role: "stopped", state: "stopped", restartWaitMs: 20_000 } as const;
  assert.equal(decide(stoppedCluster(), reported, 19_000), null);
  assert.equal(decide(stoppedCluster(), reported, 21_000)?.reason, "lease-expired");
});

test("the leader waits for a primary that a standby awaits, unless another node has seen it vanish", () => {
  const input = leaderInput(steadyCluster().state, { ...silent, selfId: 2 });
  const begins = (other: Partial<Gossip>) => {
    const heard = (id: number, said: Partial<Gossip>) =>
      [id, { receivedAtMs: input.now, gossip: gossip(id, said) }] as const;
    const action = decideLeader({ ...input, gossip: new Map([heard(2, { awaitsPrimary: true }), heard(3, other)]) });
    return action.type === "propose" && action.command.type === "begin";
  };
  assert.deepEqual([begins({}), begins({ primaryCannotResume: true })], [false, true]);
});

test("a paused primary that returns as a standby is promoted again", () => {
  const cluster = stoppedCluster();
  cluster.apply({ type: "pause", paused: true });
  assert.equal(decide(cluster, { role: "standby" }, 0)?.target, 1);
});

test("only the open primary gets a permit, and not after its release", () => {
  const cluster = steadyCluster();
  const token = grantTo(cluster, 2, cluster.first);
  cluster.refused(permit(token), "no-permit");
  cluster.opened(3, "0/200");
  cluster.refused(permit(cluster.first), "stale-token");
  release(cluster);
  cluster.refused(permit(token), "no-permit");
});

test("a claim is refused if no permit was ever issued", () => {
  const cluster = steadyCluster();
  cluster.refused(claim(cluster.first, "x"), "no-permit");
});

test("a former primary's permit neither serves its successor nor keeps it from getting its own", () => {
  const cluster = stoppedCluster();
  const token = cluster.failover(2, cluster.first, 3, "0/200");
  assert.equal(unclaimedPermit(cluster.state), null);
  cluster.refused(claim(token, "x"), "no-permit");
  cluster.apply(permit(token, "0/300"));
  cluster.apply(claim(token, "x", "0/300"));
});

test("a stopping primary is replaced only if another node can be promoted and failover is not paused", () => {
  const cluster = steadyCluster();
  assert.equal(wouldFailOver(cluster.state, 1), true);
  assert.equal(wouldFailOver(steadyCluster(["a", "w"]).state, 1), false);
  cluster.apply({ type: "pause", paused: true });
  assert.equal(wouldFailOver(cluster.state, 1), false);
});
