import assert from "node:assert/strict";
import { test } from "node:test";
import { modeDisagreement, wantedMode } from "../../../../src/control/durability/mode.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Durability } from "../../../../src/control/state/durability.js";
import { gossip, quorumCluster, steadyCluster } from "../fixtures.js";

type Mode = Durability["mode"];

/** What node 1, the primary, hears of the others' settings; null: not heard of for longer than a lease. */
function heard(...modes: ReadonlyArray<Mode | null>): Map<number, { receivedAtMs: number; gossip: Gossip }> {
  return new Map(
    modes.map((mode, at) => [
      at + 2,
      { receivedAtMs: mode === null ? 0 : 10_000, gossip: gossip(at + 2, { synchronous: mode ?? "quorum" }) },
    ]),
  );
}

const now = 10_000;

test("the primary's setting begins quorum mode, whatever the others say", () => {
  const { state } = steadyCluster();
  const input = {
    state,
    selfId: 1,
    configured: "quorum",
    isChanged: false,
    gossip: heard("async", "async"),
    now,
  } as const;
  assert.equal(wantedMode(input), "quorum");
  assert.equal(wantedMode({ ...input, selfId: 2 }), null, "only the primary's");
  assert.equal(wantedMode({ ...input, configured: "async" }), null, "it is asynchronous already");
});

test("quorum mode ends only when it is changed on the primary and no live node requests it", () => {
  const { state } = quorumCluster();
  const input = { state, selfId: 1, configured: "async", isChanged: true, now } as const;
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", "async") }), null);
  assert.equal(wantedMode({ ...input, gossip: heard("async", "async") }), "async");
  assert.equal(wantedMode({ ...input, gossip: heard("async", null) }), "async", "a dead node does not keep it");
});

test("a failover to a node whose setting was never touched does not end quorum mode", () => {
  const { state } = quorumCluster();
  const input = { state, selfId: 1, configured: "async", isChanged: false, gossip: heard(null, "async"), now } as const;
  assert.equal(wantedMode(input), null, "the old primary, which asked for it, is gone");
  assert.match(modeDisagreement(input) ?? "", /to leave quorum mode, set "quorum" here/);
});

test("nothing is proposed while there is no open primary", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const input = { selfId: 1, configured: "quorum", isChanged: true, gossip: heard("quorum", "quorum"), now } as const;
  assert.equal(wantedMode({ ...input, state: cluster.state }), null);
});

test("a node reports a setting that differs from the cluster's mode", () => {
  const { state } = quorumCluster();
  const input = { state, isChanged: true, gossip: heard("quorum", "async"), now } as const;
  assert.match(modeDisagreement({ ...input, selfId: 2, configured: "async" }) ?? "", /the primary's setting applies/);
  assert.match(modeDisagreement({ ...input, selfId: 1, configured: "async" }) ?? "", /another member's setting/);
  assert.equal(modeDisagreement({ ...input, selfId: 2, configured: "quorum" }), null);
});

test("a promoted node neither proposes its mode nor reports a difference until it has opened", () => {
  const cluster = quorumCluster();
  cluster.begin();
  cluster.promote(1, cluster.first);
  cluster.grant();
  const input = { selfId: 1, configured: "async", isChanged: true, gossip: heard("async", "async"), now } as const;
  assert.equal(wantedMode({ ...input, state: cluster.state }), null);
  assert.equal(modeDisagreement({ ...input, state: cluster.state }), null);
  cluster.opened(3, "0/200");
  assert.equal(wantedMode({ ...input, state: cluster.state }), "async");
});

test("no difference is reported by a primary that is about to begin quorum mode, or in a standby cluster", () => {
  const cluster = steadyCluster();
  const input = { configured: "quorum", isChanged: true, gossip: heard("quorum", "quorum"), now } as const;
  const report = (selfId: number) => modeDisagreement({ ...input, selfId, state: cluster.state });
  assert.equal(report(1), null);
  assert.notEqual(report(2), null);
  const upstream = { dsn: "host=other", slot: "s", restoreCommand: null };
  cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
  assert.equal(report(2), null);
});
