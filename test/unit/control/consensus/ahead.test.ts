import assert from "node:assert/strict";
import { test } from "node:test";
import { stateAhead } from "../../../../src/control/consensus/ahead.js";
import { promoteAhead } from "../../../../src/control/failover/leader.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { Command, CommandBody } from "../../../../src/control/state/entries.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, gossip, leaderInput, newMember, quorumCluster, steadyCluster, tags } from "../fixtures.js";

const term = 1;

/** The log of a leader that has applied 50 entries, with these behind them. */
function pending(...commands: ReadonlyArray<{ readonly by: number; readonly body: CommandBody } | null>) {
  const lastIndex = 50 + commands.length;
  const proposedAt = (index: number) => {
    const at = commands[index - 51] ?? null;
    return at === null ? null : { term: at.by, command: { ...at.body, atMs: 0, by: "a" } as Command };
  };
  return { term, applied: 50, lastIndex, proposedAt };
}

const mine = (body: CommandBody) => ({ by: term, body });

function releaseOf(token: Token, shutdownLsn: string | null): CommandBody {
  return { type: "release", token, shutdownLsn, text: "t" };
}

function beginAfter(from: Token, waitLsn: string | null, target: number | null = null): CommandBody {
  const reason = waitLsn === null ? "released" : "switchover";
  return { type: "begin", from, reason, target, waitLsn, allowDataLoss: false, text: "t" };
}

/** The old primary a has ended, and the next failover has begun; neither is committed. */
function begun(cluster: Cluster & { readonly first: Token }, shutdownLsn: string | null, target?: number) {
  const { first, state } = cluster;
  return stateAhead(state, pending(mine(releaseOf(first, shutdownLsn)), mine(beginAfter(first, shutdownLsn, target))));
}

type Said = Partial<Gossip> & { readonly id: number };

function promoted(state: ControlState | null, said: readonly Said[]): number | null {
  assert.ok(state !== null);
  const heard = new Map(said.map(({ id, ...rest }) => [id, { receivedAtMs: 99_990, gossip: gossip(id, rest) }]));
  const raft = { applied: 50, lastIndex: 52 };
  const action = promoteAhead(leaderInput(state, { gossip: heard, raft, mayGrant: { ok: true, why: "" } }));
  assert.equal(action?.next?.type, action === null ? undefined : "grant");
  return action?.command.type === "promote" ? action.command.node : null;
}

test("the state at the end of the log is known when every entry up to there was proposed by this leader", () => {
  const { first, state } = steadyCluster();
  const release = releaseOf(first, null);
  const ahead = stateAhead(state, pending(mine(release), mine(beginAfter(first, null))));
  assert.deepEqual(ahead?.current, { term, index: 52 });
  assert.equal(ahead?.phase.kind, "recruit");
  assert.equal(stateAhead(state, pending(mine(release), null)), null, "an entry of somebody else");
  assert.equal(stateAhead(state, pending({ by: term - 1, body: release })), null, "an entry of an earlier term");
  const refused = stateAhead(state, pending(mine(releaseOf({ term: 9, index: 9 }, null))));
  assert.equal(refused?.released, null, "what will be refused changes nothing");
});

test("a standby that has replayed the shutdown checkpoint is promoted without being asked", () => {
  const cluster = steadyCluster();
  const done = { endOf: cluster.first, token: cluster.first, replayLsn: "0/300" };
  const state = begun(cluster, "0/300");
  assert.equal(promoted(state, [{ id: 2, ...done }, { id: 3 }]), 2);
  assert.equal(promoted(state, [{ id: 2 }, { id: 3 }]), null);
  assert.equal(promoted(state, [{ id: 2, ...done, role: "stopped" }]), null);
  assert.equal(
    promoted(state, [{ id: 2, ...done, state: "rejoining" }]),
    null,
    "its server is about to be copied anew",
  );
  assert.equal(promoted(state, [{ id: 2, ...done, endOf: { term, index: 1 } }]), null, "the end of another tenure");
  assert.equal(promoted(begun(cluster, "0/300", 3), [{ id: 2, ...done }]), null, "the target is waited for");
  assert.equal(
    promoted(
      begun(cluster, "0/300", 3),
      [2, 3].map((id) => ({ id, ...done })),
    ),
    3,
  );
});

test("among equals a node with a higher priority is waited for", () => {
  const cluster = steadyCluster();
  const done = { endOf: cluster.first, token: cluster.first, replayLsn: "0/300" };
  cluster.apply({
    type: "updateMember",
    member: { id: 3, ...newMember("c", { tags: { ...tags, failoverPriority: 200 } }) },
  });
  const state = begun(cluster, "0/300");
  assert.equal(promoted(state, [{ id: 2, ...done }]), null);
  assert.equal(
    promoted(
      state,
      [2, 3].map((id) => ({ id, ...done })),
    ),
    3,
  );
});

test("after a crash as many positions are needed as in a recruit, and the best is chosen", () => {
  for (const cluster of [steadyCluster(), quorumCluster()]) {
    const end = { endOf: cluster.first, token: cluster.first };
    const state = begun(cluster, null);
    assert.equal(promoted(state, [{ id: 2, ...end, replayLsn: "0/280" }]), null);
    const both = [
      { id: 2, ...end, replayLsn: "0/280" },
      { id: 3, ...end, replayLsn: "0/290" },
    ];
    assert.equal(promoted(state, both), null, "the old primary might be back with more");
    const gone = { id: 1, endOf: cluster.first, role: "stopped" } as const;
    assert.equal(promoted(state, [gone, ...both]), 3);
  }
});

test("gossiped positions do not count while the old lease may be valid", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const end = { endOf: cluster.first, token: cluster.first };
  assert.equal(
    promoted(
      cluster.state,
      [2, 3].map((id) => ({ id, ...end })),
    ),
    null,
  );
});

test("no other proposal is made ahead of the commit", () => {
  const cluster = steadyCluster();
  cluster.add(newMember("c", { incarnation: "new" }));
  const state = begun(cluster, null);
  assert.ok(state !== null);
  assert.equal(promoteAhead(leaderInput(state)), null, "the old disk's removal is due");
});
