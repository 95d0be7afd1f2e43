import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import type { OfferReport } from "../../../../src/control/standby-cluster/offer.js";
import { judgePromotion, whyNoSource } from "../../../../src/control/standby-cluster/upstream.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, steadyCluster } from "../fixtures.js";
import { current, foreign, history, promoted, server, standbyCluster, upstream } from "./builders.js";

const level = { timeline: 2, lsn: "0/300", marker: foreign };

/** A server of a cluster that has handed over at `level`. */
function reporting(change: Partial<OfferReport>) {
  const handedOver = { to: "cluster", slot: "east", token: foreign, timeline: 2, lsn: "0/300" };
  const cluster = {
    clusterId: "east",
    role: "standby",
    standbyLeader: null,
    handedOver,
    isConfirmed: true,
    ...change,
  } as const;
  return server({ inRecovery: true, isWritable: false, cluster, history: history(2, "0/300") });
}

function verdict({ state }: Cluster, ...reports: Array<Partial<OfferReport>>): string {
  return judgePromotion(decodeState(encodeState(state)), level, reports.map(reporting)).kind;
}

function setUpstream(cluster: Cluster, began?: Token): Cluster {
  const from = current(cluster);
  cluster.apply({ type: "setUpstream", from, upstream, discardsHistory: true, ...(began && { began }), text: "" });
  return cluster;
}

test("any promotion uses up a demotion's offer, even if neither terms nor timelines show it", () => {
  for (const planned of [true, false]) {
    const cluster = standbyCluster();
    const successorToken = current(cluster);
    assert.equal(verdict(cluster, { successorToken }), "proven");
    cluster.apply({ type: "promoteCluster", from: successorToken, node: 1, ...level, planned, text: "" });
    const since = current(setUpstream(cluster));
    cluster.apply({ type: "upstreamTimeline", since, timeline: level.timeline });
    assert.equal(verdict(cluster, { successorToken }), "unproven");
    assert.equal(verdict(setUpstream(cluster, since), { successorToken }), "unproven");
  }
});

test("a demotion's offer that follows a forced promotion is valid, also after set-upstream", () => {
  const cluster = setUpstream(promoted(false));
  const successorToken = current(cluster);
  assert.equal(verdict(cluster, { successorToken }), "proven");
  assert.equal(verdict(setUpstream(cluster, successorToken), { successorToken }), "proven");
});

test("a cluster that was never promoted keeps a demotion's offer across set-upstream", () => {
  const cluster = standbyCluster();
  const successorToken = current(cluster);
  assert.equal(verdict(setUpstream(cluster), { successorToken }), "proven");
});

test("a demotion's offer is void once the upstream has been followed on a later timeline", () => {
  const cluster = standbyCluster();
  cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since as Token, timeline: 3 });
  assert.equal(verdict(cluster, { successorToken: current(cluster) }), "unproven");
});

test("an unconfirmed demotion supplies WAL, but allows a promotion only when another server confirms it", () => {
  const cluster = standbyCluster();
  assert.equal(whyNoSource(cluster.state, reporting({ isConfirmed: false })), null);
  assert.equal(verdict(cluster, { isConfirmed: false }), "upstream-silent");
  assert.equal(verdict(cluster, { isConfirmed: false }, { isConfirmed: true }), "proven");
});

test("a demotion that names the successor's token needs protocol 3, and the token survives a snapshot", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "demoteCluster", from: cluster.first, upstream, successor: "west", successorToken: foreign });
  assert.equal(cluster.state.protocol, 3);
  assert.deepEqual(decodeState(encodeState(cluster.state)).handover?.demotion?.successorToken, foreign);
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/400", text: "" });
  assert.deepEqual(decodeState(encodeState(cluster.state)).standby?.handedOver?.successorToken, foreign);
});
