/** Elections over a slow network. A quarter of the lease is two thirds of the election timeout. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Message } from "../../../src/raft/index.js";
import { electionTimeoutMs, Network, votersOf } from "./network.js";

const stepMs = 10;

function runDelayed(net: Network, roundTripMs: number, durationMs: number): void {
  const dueAtMs = new Map<Message, number>();
  net.drop = (message) => {
    if (dueAtMs.delete(message)) return false;
    dueAtMs.set(message, net.now + roundTripMs / 2);
    return true;
  };
  for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += stepMs) {
    for (const [message, atMs] of dueAtMs) if (atMs <= net.now) net.deliver(message);
    net.settle();
    net.run(stepMs, stepMs);
  }
}

test("a candidate on a shortened timer waits for its votes", () => {
  for (const roundTripMs of [160, 240, 660]) {
    for (let seed = 1; seed <= 20; seed += 1) {
      const net = new Network([1, 2, 3], votersOf(1, 2, 3), seed);
      net.elect(1);
      net.node(2).reportUnreachable(1);
      net.crash(1);
      // Node 3 knows no leader after its restart, so it votes at once and campaigns late.
      net.restart(3);
      runDelayed(net, roundTripMs, 2 * electionTimeoutMs);
      assert.deepEqual([net.leaders(), net.status(2).term], [[2], 2], `${roundTripMs} ms, seed ${seed}`);
    }
  }
});

test("a leadership transfer succeeds when the target must catch up first", () => {
  const net = new Network([1, 2, 3]);
  net.elect(1);
  net.propose(1, "x");
  net.node(1).transferLeadership(2, net.now);
  // The target depends on the old leader's vote.
  net.crash(3);
  runDelayed(net, 660, 2 * electionTimeoutMs);
  assert.deepEqual(net.leaders(), [2]);
});
