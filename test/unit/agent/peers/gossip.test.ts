import assert from "node:assert/strict";
import { test } from "node:test";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { acceptPeer } from "../../../../src/agent/peers/peer-list.js";
import { QuorumStatus } from "../../../../src/agent/peers/quorum-status.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { type ControlState, emptyControlState } from "../../../../src/control/state/control-state.js";
import type { PeerIdentity } from "../../../../src/transport/types.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { clockAt, nodeContext } from "../fakes.js";

const accept = (members: ControlState["members"], peer: PeerIdentity, spoken = 6, protocol = 5) =>
  acceptPeer({ ...emptyControlState(), members, protocol }, peer, spoken);

function clock(nowMs = 10_000) {
  const time = { nowMs, now: () => time.nowMs };
  return time;
}

test("a member is alive if heard from within a lease, and is not dead until this node has listened that long", () => {
  const time = clock();
  const gossipTable = new GossipTable(1, () => 1000, time.now);
  gossipTable.listening();
  assert.deepEqual([gossipTable.isAlive(2), gossipTable.mayLive(2)], [false, true]);
  gossipTable.note(2, gossip(2, { oldestLsn: "0/5" }));
  time.nowMs += 1000;
  assert.deepEqual([gossipTable.isAlive(2), gossipTable.mayLive(2), gossipTable.mayLive(3)], [true, true, false]);
  time.nowMs += 1;
  assert.deepEqual([gossipTable.isAlive(2), gossipTable.mayLive(2), gossipTable.mayLive(1)], [false, false, true]);
  assert.equal(gossipTable.oldestLsn(2), "0/5");
});

test("peers tell this node the position that it had before its restart", () => {
  const gossipTable = new GossipTable(1, () => 1000, clock().now);
  const token = { term: 1, index: 5 };
  const reached = (lsn: string) => ({ token, timeline: 2, lsn });
  gossipTable.note(2, gossip(2, { youReached: reached("0/500") }));
  gossipTable.note(3, gossip(3, { youReached: reached("0/400") }));
  gossipTable.note(1, gossip(1, { token, replayLsn: "0/100" }));
  assert.deepEqual(gossipTable.gossip.get(1)?.reached, reached("0/500"));
  gossipTable.note(1, gossip(1, { token, replayLsn: "0/600" }));
  assert.deepEqual(gossipTable.gossip.get(1)?.reached, reached("0/600"));
  const next = { token: { term: 2, index: 9 }, timeline: 3, lsn: "0/550" };
  gossipTable.note(1, gossip(1, { ...next, replayLsn: next.lsn }));
  assert.deepEqual(gossipTable.gossip.get(1)?.reached, next, "under a newer primary");
});

test("former members are forgotten, and this node's own status is kept", () => {
  const gossipTable = new GossipTable(1, () => 1000, clock().now);
  for (const id of [1, 2, 3]) gossipTable.note(id, gossip(id));
  gossipTable.keepOnly(new Set([3]));
  assert.deepEqual([...gossipTable.gossip.keys()], [1, 3]);
});

test("a missing leader, a lost majority, their return and a removal are each logged once, naming the silent members", () => {
  const lines: string[] = [];
  const time = clock();
  const status = { leader: 0, removedAt: 0, config: { voters: [1, 2, 3] } };
  let alive = [2, 3];
  const { state } = steadyCluster();
  const quorumStatus = new QuorumStatus({
    ...nodeContext,
    selfId: 1,
    // The rest of the status is not read.
    driver: { state, status: () => status as never },
    gossipTable: { isAlive: (id) => alive.includes(id) },
    leaseMs: () => 1000,
    clock: clockAt(time.now),
    log: new Logger((level, message) => lines.push(`${level}: ${message}`), "info"),
  });
  const poll = (leader: number, afterMs: number) => {
    time.nowMs += afterMs;
    status.leader = leader;
    quorumStatus.poll();
    return lines.splice(0).join("\n");
  };
  assert.equal(poll(0, 1000), "");
  assert.match(poll(0, 1), /^warning: this node has known no Raft leader for 1000 ms; /);
  assert.equal(poll(0, 5000), "");
  assert.equal(poll(2, 1), "info: this node knows a Raft leader again");
  alive = [2];
  assert.match(poll(0, 1001), /^warning: this node has known no Raft leader for 1000 ms \(no contact with: c\); /);
  alive = [];
  assert.match(
    poll(0, 1),
    /^warning: no majority of the members has been reachable for 1000 ms \(no contact with: b, c\)/,
  );
  assert.equal(poll(0, 5000), "");
  assert.equal(poll(2, 1), "info: a majority of the members is reachable again");
  assert.equal(quorumStatus.leaderSeenAgoMs, 0);
  status.removedAt = 7;
  assert.match(poll(2, 1), /^error: this node was removed from the cluster .* move its state directory \/state aside/);
  assert.equal(poll(2, 1), "");
  assert.equal(quorumStatus.ledForMs, 2);
  poll(0, 1);
  assert.equal(quorumStatus.ledForMs, 0);
  poll(2, 1);
  assert.equal(quorumStatus.ledForMs, 0, "from now on");
});

test("a removed node is told to stop only when it is no longer a voter", () => {
  const lines: string[] = [];
  const { state } = steadyCluster();
  let hasVote = true;
  const quorumStatus = new QuorumStatus({
    ...nodeContext,
    selfId: 3,
    driver: {
      state: { ...state, members: state.members.filter(({ id }) => id !== 3) },
      status: () => ({ leader: 1, removedAt: 0, hasVote }) as never,
    },
    gossipTable: { isAlive: () => true },
    log: new Logger((_level, message) => lines.push(message), "info"),
  });
  quorumStatus.poll();
  assert.deepEqual([quorumStatus.isRemoved, quorumStatus.isDismissed, lines.length], [true, false, 0]);
  hasVote = false;
  quorumStatus.poll();
  assert.equal(quorumStatus.isDismissed, true);
  assert.match(lines.join(), /Stop its server/);
});

test("a peer must match the member's name and state directory", () => {
  const { members } = steadyCluster().state;
  const [, b] = members;
  assert(b !== undefined);
  const peer = { id: b.id, name: b.name, incarnation: b.incarnation, clusterId: "x" };
  assert.deepEqual(accept(members, peer), { ok: true });
  assert.deepEqual(accept(members, peer, 6), { ok: true }, "the cluster has not moved on");
  assert.match(JSON.stringify(accept(members, peer, 6, 7)), /speaks version 6 .* has moved to version 7.*: upgrade/);
  assert.deepEqual(accept([], { ...peer, name: "z" }), { ok: true }, "nobody is known yet");
  assert.deepEqual(accept(members, { ...peer, id: 99 }), { ok: true }, "this node may be behind");
  const refusal = (changes: Partial<typeof peer>) => {
    const answer = accept(members, { ...peer, ...changes });
    return answer.ok ? "" : answer.why;
  };
  assert.match(refusal({ name: "c" }), /^member 2 is b, not c$/);
  assert.match(
    refusal({ incarnation: "other" }),
    /has state directory .* instead of .*, so the directory was copied or replaced$/,
  );
});
