import assert from "node:assert/strict";
import { test } from "node:test";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { Router, type RouterOptions } from "../../../../src/agent/peers/router.js";
import type { Gossip } from "../../../../src/control/types.js";
import type { Transport } from "../../../../src/transport/types.js";
import { gossip } from "../../control/fixtures.js";
import { clockAt, nodeContext } from "../fakes.js";

function talker() {
  const sent: number[] = [];
  const reminded = new Map<number, Gossip["youReached"]>();
  const connected = new Set([2, 3]);
  const transport: Pick<Transport, "connected" | "sendApp"> = {
    connected: () => [...connected],
    sendApp: (to, message) => {
      sent.push(to);
      if (message.kind === "gossip") reminded.set(to, message.gossip.youReached);
    },
  };
  const clock = { nowMs: 0 };
  const peerStatus = new GossipTable(
    1,
    () => 1000,
    () => 0,
  );
  // Sending gossip needs no other component.
  const router = new Router({
    ...nodeContext,
    clock: clockAt(() => clock.nowMs),
    transport,
    peerStatus,
  } as RouterOptions);
  const say = (change: Partial<Gossip> = {}, concerned: ReadonlySet<number> | null = null, othersAfterMs = 0) => {
    router.sendGossip(gossip(1, change), concerned && { concerned, othersAfterMs });
    return sent.splice(0);
  };
  return { say, connected, router, peerStatus, reminded, clock };
}

test("news are told at once, the same again only now and then", () => {
  const { say } = talker();
  const lease = (remainingMs: number) => ({ lease: { token: { term: 1, index: 1 }, remainingMs } });
  assert.deepEqual(say(lease(3000)), [2, 3]);
  // Time goes on, a lease runs down, a volume fills: each member reckons with that itself, or hears of it soon.
  for (let turn = 0; turn < 2; turn++) {
    const silent = [1, 2, 3].map((number) => say({ ...lease(2900), atMs: number, walRoomBytes: number }));
    assert.deepEqual(silent, [[], [], []]);
    assert.deepEqual(say(lease(2000)), [2, 3]);
  }
  assert.deepEqual(say({ ...lease(2000), replayLsn: "0/300" }), [2, 3]);
  assert.deepEqual(say({ replayLsn: "0/300" }), [2, 3], "the lease is gone");
});

test("an idle primary tells of its lease again long before the others have counted it down", () => {
  const { say, clock } = talker();
  // A lease of 2 s: it has a round with each renewal, before that is confirmed.
  const round = (lease: Gossip["lease"]) => {
    clock.nowMs += 400;
    return say({ lease }).length > 0;
  };
  const held = { token: { term: 1, index: 1 }, remainingMs: 1600 };
  assert.deepEqual([held, held, held, held, held].map(round), [true, false, true, false, true]);
  assert.deepEqual([null, null, null, null, null].map(round), [true, false, false, false, true], "nobody else does");
});

test("a member that has connected is told at once, also one that was away", () => {
  const { say, connected, peerStatus } = talker();
  say();
  connected.delete(3);
  assert.deepEqual(say(), []);
  connected.add(3).add(4);
  assert.deepEqual(say(), [3, 4]);
  assert.ok(peerStatus.gossip.has(1), "this node hears itself");
});

test("a member that has connected is told how far it had come", () => {
  const { say, connected, peerStatus, reminded } = talker();
  const token = { term: 1, index: 1 };
  peerStatus.note(3, gossip(3, { token, replayLsn: "0/300" }));
  connected.delete(3);
  say();
  connected.add(3);
  peerStatus.note(3, gossip(3, { token, replayLsn: "0/100" }));
  say();
  assert.deepEqual(reminded.get(3), { token, timeline: 2, lsn: "0/300" });
  say({ replayLsn: "0/400" });
  assert.equal(reminded.get(3), undefined, "once");
});

test("a member whose agent was replaced between two rounds is told at once, and how far it had come", () => {
  const { say, router, peerStatus, reminded } = talker();
  const token = { term: 1, index: 1 };
  say();
  peerStatus.note(3, gossip(3, { token, replayLsn: "0/300" }));
  router.connected(3);
  assert.deepEqual(say(), [3]);
  assert.deepEqual(reminded.get(3), { token, timeline: 2, lsn: "0/300" });
});

test("news that concern some members are told to these at once, to the others with the next repetition", () => {
  const { say } = talker();
  const concerned = new Set([2]);
  assert.deepEqual(say({ replayLsn: "0/100" }, concerned), [2, 3], "the first word is for everybody");
  const told = ["0/200", "0/300", "0/400", "0/500"].map((replayLsn) => say({ replayLsn }, concerned));
  assert.deepEqual(told, [[2], [2], [2], [2, 3]]);
  say({ replayLsn: "0/600" }, concerned);
  assert.deepEqual(say({ replayLsn: "0/600" }, new Set([3])), [3], "whom it concerns from now on has not heard it yet");
});

test("whom it does not concern hears a repetition no sooner than the audience says, the others as always", () => {
  const { say, clock } = talker();
  const round = () => {
    clock.nowMs += 50;
    return say({}, new Set([2]), 300);
  };
  assert.deepEqual(Array.from({ length: 7 }, round), [[2, 3], [], [], [], [2], [], [3]]);
});
