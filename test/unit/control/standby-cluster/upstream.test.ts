import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import {
  type ClusterRole,
  chooseSource,
  judgePromotion,
  type RemoteServer,
  type Replayed,
  slotPosition,
  whyNoSource,
} from "../../../../src/control/standby-cluster/upstream.js";
import type { HandedOver } from "../../../../src/control/state/standby.js";
import type { Cluster } from "../fixtures.js";
import { current, foreign, heard, history, promoted, server, standbyCluster, upstream } from "./builders.js";

const handedOver: HandedOver = { to: "cluster", slot: "east", token: foreign, timeline: 2, lsn: "0/300" };

/** A server of a cluster that has handed over to this one. */
function demoted(timeline: number, lsn: string, change: Partial<HandedOver> = {}): RemoteServer {
  const role = { clusterId: "east", role: "standby", standbyLeader: null } as const;
  const cluster = { isConfirmed: true, ...role, handedOver: { ...handedOver, ...change } };
  return server({ inRecovery: true, isWritable: false, cluster, history: history(timeline, lsn) });
}

describe("the source", () => {
  test("is never a server of this cluster", () => {
    const { state } = standbyCluster();
    const cluster: ClusterRole = { clusterId: state.clusterId, role: "primary", standbyLeader: null, handedOver: null };
    assert.equal(whyNoSource(state, server({ cluster })), "it belongs to this cluster");
  });

  test("of a demoted cluster's last WAL is on the timeline of the demotion", () => {
    const { state } = standbyCluster();
    const isUsable = (timeline: number) => whyNoSource(state, demoted(timeline, "0/300")) === null;
    assert.deepEqual([1, 2, 3].map(isUsable), [false, true, false]);
  });

  test("is a writable primary if there is one, and otherwise the most advanced server, in any order of hosts", () => {
    const { state } = standbyCluster();
    const pairs = [
      [server({ history: history(2, "0/250") }), demoted(2, "0/300")],
      [demoted(2, "0/300"), demoted(2, "0/200")],
      [demoted(2, "0/200"), demoted(2, "0/400")],
    ];
    for (const pair of pairs) {
      assert.equal(chooseSource(state, pair), pair[0]);
      assert.equal(chooseSource(state, pair.toReversed()), pair[0]);
    }
  });
});

describe("the upstream's slot", () => {
  const at = (reported: Partial<Gossip>, silentMs: number) => {
    const gossip = heard({ replayLsn: "0/800" }, reported, { replayLsn: "0/800" });
    for (const [id, one] of gossip) if (id === 2) gossip.set(id, { ...one, positionAtMs: 10_000 - silentMs });
    return slotPosition({ state: standbyCluster().state, gossip, now: 10_000 }, history(1, "0/900"), 0);
  };

  test("waits five minutes for a node without a position, and indefinitely while it is rejoining", () => {
    const stopped = { state: "stopped", replayLsn: null } as const;
    assert.deepEqual([at(stopped, 300_000), at(stopped, 300_001)], [null, "0/800"]);
    assert.equal(at({ ...stopped, state: "rejoining" }, 300_001), null);
  });
});

describe("a demotion's offer", () => {
  const level: Replayed = { timeline: 2, lsn: "0/300", marker: foreign };
  const proof = ({ state }: Cluster, own = level, offer = demoted(2, "0/300")) =>
    judgePromotion(state, own, [offer]).kind;

  test("is not met by a node with another marker or timeline, however much WAL it has", () => {
    assert.equal(proof(standbyCluster()), "proven");
    for (const change of [{ marker: { ...foreign, index: 8 } }, { marker: null }, { timeline: 3 }]) {
      assert.equal(proof(standbyCluster(), { ...level, lsn: "0/900", ...change }), "unproven");
    }
  });

  test("is unused in a cluster that was never promoted, however high its Raft term", () => {
    const cluster = standbyCluster();
    cluster.term = 5000;
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: false, text: "" });
    assert.equal(proof(cluster), "proven");
  });

  test("is unused if its token is newer than this cluster's last promotion", () => {
    const cluster = promoted(true);
    const token = { term: current(cluster).term + 1000, index: 20 };
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: true, text: "" });
    const next = { timeline: 6, lsn: "0/900" };
    assert.equal(proof(cluster, { ...next, marker: token }, demoted(6, "0/900", { ...next, token })), "proven");
  });
});
