import assert from "node:assert/strict";
import { test } from "node:test";
import { type ExitTurnInput, exitTurnTimeoutMs, isTurnToExit } from "../../../../src/control/membership/exit-turn.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../src/control/peers/heard.js";

const heard = (gossip: Partial<Gossip>) => ({ gossip, receivedAtMs: 0 }) as Heard;

/** Node 1 is the primary, node 2 has reported `other`, and node 3 wants to exit. */
function isTurn(other: Partial<Gossip> | null, changes: Partial<ExitTurnInput> = {}): boolean {
  const gossip = new Map([[1, heard({ role: "primary", state: "running" })]]);
  if (other !== null) gossip.set(2, heard(other));
  const raft = { voters: [1, 2, 3], votersOutgoing: [] };
  return isTurnToExit({
    selfId: 3,
    primary: 1,
    raft,
    gossip,
    now: 0,
    isConnected: () => true,
    isNew: false,
    isAnnounced: false,
    ...changes,
  });
}

const disconnected = { isConnected: (id: number) => id !== 2 };

test("an agent exits at once if the other standby is running or is down", () => {
  assert.equal(isTurn({ state: "streaming" }), true);
  assert.equal(isTurn({ state: "streaming" }, disconnected), true);
});

test("an agent relies on another vote-only agent only after its announcement, and yields to a lower ID", () => {
  assert.equal(isTurn({ state: "rejoining" }), false);
  assert.equal(isTurn({ state: "rejoining" }, { isAnnounced: true }), true);
  assert.equal(isTurn({ state: "rejoining", stopping: true }, { isAnnounced: true }), false);
});

test("an agent waits only for a limited time for a node that may be between two agents", () => {
  assert.equal(isTurn({ held: "" }, disconnected), false);
  assert.equal(isTurn({ held: "" }, { ...disconnected, now: exitTurnTimeoutMs }), true);
  assert.equal(isTurn(null, { isNew: true }), false);
  assert.equal(isTurn(null), true);
});

test("an agent does not wait without a primary, or without a vote", () => {
  assert.equal(isTurn({ state: "rejoining" }, { primary: null }), true);
  assert.equal(isTurn({ state: "rejoining" }, { raft: { voters: [1, 2], votersOutgoing: [] } }), true);
});
