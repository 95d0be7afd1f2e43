import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { modeDisagreement, objectorsOf, wantedMode } from "../../../../src/control/durability/mode.js";
import { durabilityMode, withoutSet } from "../../../../src/control/durability/rules.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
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

const unset = { selfId: 1, configured: "quorum", isSet: false, isChanged: false, objectors: [], now } as const;
const setTo = (configured: Mode) => ({ ...unset, configured, isSet: true });
const changedTo = (configured: Mode) => ({ ...setTo(configured), isChanged: true });

function inAsyncMode(isChosen: boolean): ControlState {
  const { state } = steadyCluster();
  return { ...state, protocol: 6, durability: { ...state.durability, ...(isChosen && { isChosen }) } };
}

function declaring(state: ControlState, mode: Mode): ControlState {
  const document = { postgresql: { parameters: { "pg_replica.synchronous": mode } } };
  return { ...state, config: { document } as never };
}

test("a cluster that never chose takes the default unless a data node says async", () => {
  const input = { ...unset, state: inAsyncMode(false) };
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", "quorum") }), "quorum");
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", "quorum"), selfId: 2 }), null, "only the primary");
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", "async") }), null);
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", null) }), "quorum");
  const withoutServer = heard("quorum").set(3, { receivedAtMs: now, gossip: gossip(3) });
  assert.equal(withoutServer.get(3)?.gossip.synchronous, undefined);
  assert.equal(wantedMode({ ...input, gossip: withoutServer }), "quorum", "as during a re-clone");
});

test("a silent node holds up quorum mode if asynchronous mode was or may have been chosen", () => {
  const gossip = heard("quorum", null);
  assert.equal(wantedMode({ ...unset, state: { ...inAsyncMode(false), protocol: 5 }, gossip }), null);
  assert.equal(wantedMode({ ...setTo("quorum"), state: inAsyncMode(true), gossip }), null);
});

test("a choice of asynchronous mode is recorded once, when every member can read the record", () => {
  const state = inAsyncMode(false);
  const gossip = heard("quorum", "quorum");
  assert.equal(wantedMode({ ...setTo("async"), state, gossip }), "async");
  assert.equal(wantedMode({ ...unset, state: declaring(state, "async"), gossip }), "async");
  assert.equal(wantedMode({ ...unset, configured: "async", state, gossip }), null, "the default of an older library");
  assert.equal(wantedMode({ ...setTo("async"), state: { ...state, protocol: 5 }, gossip }), null);
  assert.equal(wantedMode({ ...setTo("async"), state: inAsyncMode(true), gossip }), null);

  const applied = (before: ControlState, mode: Mode) =>
    durabilityMode(before, { type: "durabilityMode", mode, atMs: 1, by: "a" }, { term: 1, index: 90 }).state;
  assert.deepEqual(applied(state, "async"), inAsyncMode(true));
  assert.equal(applied({ ...state, protocol: 5 }, "async").durability.isChosen, undefined);
  const quorum = applied(inAsyncMode(true), "quorum");
  assert.equal(quorum.durability.isChosen, undefined);
  const { durability } = decodeState(encodeState(applied(quorum, "async")));
  assert.equal(withoutSet(durability).isChosen, true);
});

test("no failover or restart changes a chosen mode, whatever the new primary's setting", () => {
  const answers = ["quorum", "async", null] as const;
  for (const gossip of answers.flatMap((b) => answers.map((c) => heard(b, c)))) {
    assert.equal(wantedMode({ ...unset, state: inAsyncMode(true), gossip }), null);
    assert.equal(wantedMode({ ...setTo("async"), state: quorumCluster().state, gossip }), null);
  }
  assert.equal(wantedMode({ ...setTo("quorum"), state: inAsyncMode(true), gossip: heard(null, "quorum") }), null);
});

test("quorum mode begins when a reload changes the primary's setting, or all nodes have restarted with it", () => {
  const state = inAsyncMode(true);
  assert.equal(wantedMode({ ...changedTo("quorum"), state, gossip: heard("async", null) }), "quorum");
  assert.equal(wantedMode({ ...unset, isChanged: true, state, gossip: heard("async", null) }), "quorum");
  assert.equal(wantedMode({ ...setTo("quorum"), state, gossip: heard("quorum", "quorum") }), "quorum");
});

test("quorum mode ends only when it is changed on the primary and no live node requests it", () => {
  const input = { ...changedTo("async"), state: quorumCluster().state };
  assert.equal(wantedMode({ ...input, gossip: heard("quorum", "async") }), null);
  assert.equal(wantedMode({ ...input, gossip: heard("async", "async") }), "async");
  assert.equal(wantedMode({ ...input, gossip: heard("async", null) }), "async", "a dead node does not keep it");
});

test("a node that has held up a change to asynchronous mode does not complete it by failing", () => {
  const input = { ...changedTo("async"), state: quorumCluster().state };
  const objectors = objectorsOf({ ...input, gossip: heard("quorum", null) });
  assert.deepEqual(objectors, [2]);
  assert.equal(wantedMode({ ...input, objectors, gossip: heard(null, "async") }), null);
  assert.equal(wantedMode({ ...input, objectors, gossip: heard("async", null) }), "async");
  assert.deepEqual(objectorsOf({ ...input, isChanged: false, objectors, gossip: heard("quorum", null) }), []);
});

test("the cluster configuration overrides the nodes' settings", () => {
  const gossip = heard("quorum", "async");
  assert.equal(wantedMode({ ...unset, state: declaring(quorumCluster().state, "async"), gossip }), "async");
  const input = { ...changedTo("async"), gossip };
  assert.equal(wantedMode({ ...input, state: declaring(inAsyncMode(true), "quorum") }), "quorum");
  assert.equal(modeDisagreement({ ...input, state: declaring(quorumCluster().state, "quorum") }), null);
});

test("a node reports a setting that differs from the cluster's mode, but not the default", () => {
  const input = { state: quorumCluster().state, gossip: heard("quorum", "async") };
  assert.match(modeDisagreement({ ...input, ...setTo("async") }) ?? "", /config set pg_replica.synchronous=async/);
  assert.equal(modeDisagreement({ ...input, ...setTo("quorum") }), null);
  assert.equal(modeDisagreement({ ...input, ...unset, state: inAsyncMode(true) }), null);
  assert.equal(modeDisagreement({ ...input, ...changedTo("quorum"), state: inAsyncMode(true) }), null);
});

test("a promoted node neither proposes its mode nor reports a difference until it has opened", () => {
  const cluster = quorumCluster();
  cluster.begin();
  cluster.promote(1, cluster.first);
  cluster.grant();
  const input = { ...changedTo("async"), gossip: heard("async", "async") };
  assert.equal(wantedMode({ ...input, state: cluster.state }), null);
  assert.equal(modeDisagreement({ ...input, state: cluster.state }), null);
  cluster.opened(3, "0/200");
  assert.equal(wantedMode({ ...input, state: cluster.state }), "async");
});

test("a standby cluster takes the default before it is promoted", () => {
  const cluster = steadyCluster();
  const upstream = { dsn: "host=other", slot: "s", restoreCommand: null };
  cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
  const state = { ...cluster.state, standby: { ...cluster.state.standby, leader: 1 } as never };
  assert.equal(wantedMode({ ...unset, state, gossip: heard("quorum", "quorum") }), "quorum");
});
