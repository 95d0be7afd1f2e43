// What the new primary must not lack: the order of the indexes, and the replication slots.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { yieldsToOthers } from "../../../../../src/control/failover/handicap.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { Recruit } from "../../../../../src/control/state/promotion.js";
import { position, quorumCluster, steadyCluster } from "../../fixtures.js";
import { type Change, elect, heard, now } from "../../leader-fixtures.js";
import { at, late, unfit } from "./builders.js";

type Reported = Record<number, Partial<Gossip>>;
const [old, upgraded] = [{ collations: { libc: "2.36" } }, { collations: { libc: "2.41" } }];
const level = { 2: "0/200", 3: "0/200" };
const early = { phaseSinceMs: now - 1000, firstReportMs: now - 1000 };

for (const [mode, create] of [
  ["quorum", quorumCluster],
  ["asynchronous", steadyCluster],
] as const) {
  const recruiting = (recruit: Partial<Recruit> = {}) => {
    const cluster = create();
    cluster.apply({ type: "recordCollations", token: cluster.first, ...old });
    cluster.begin(recruit);
    return cluster;
  };
  const outcome = (reported: Reported, lsns: Record<number, string>, change: Change = late, cluster = recruiting()) => {
    const reports = Object.fromEntries(Object.entries(lsns).map(([id, lsn]) => [id, at(cluster.first, lsn)]));
    return elect(cluster, reports, { ...change, gossip: heard(reported) });
  };

  describe(`collations in ${mode} mode`, () => {
    const both = { 2: upgraded, 3: upgraded };
    const refusal = /b .*sorts text by libc 2\.41 and not 2\.36.*run "pg_replica failover --candidate b"/;

    test("a node that sorts differently is not promoted, even if nobody has heard the last primary", () => {
      assert.match(outcome(both, level), refusal);
      assert.match(outcome(both, level, late, recruiting({ reason: "operator", allowDataLoss: true })), refusal);
      assert.equal(outcome({ 2: upgraded, 3: { ...old, ...unfit } }, level), "promote 3");
    });

    test("a node's report counts before its gossip", () => {
      const cluster = recruiting();
      const report = position({ token: cluster.first, lsn: "0/200", ...upgraded });
      assert.match(elect(cluster, { 2: report, 3: report }, { ...late, gossip: heard({ 2: old, 3: old }) }), refusal);
    });

    test("a library that no index uses does not count", () => {
      assert.equal(outcome({ 2: upgraded, 3: { ...upgraded, unusedLibraries: ["libc"] } }, level), "promote 3");
    });

    test("an operator can name such a node, but the leader cannot", () => {
      assert.equal(outcome(both, level, late, recruiting({ reason: "operator", target: 3 })), "promote 3");
      const cluster = recruiting({ reason: "released", target: 2 });
      assert.match(outcome(both, level, late, cluster), refusal);
      const token = cluster.state.current ?? cluster.first;
      cluster.apply({ type: "amendRecruit", token, target: 3, allowDataLoss: false, text: "" });
      assert.equal(outcome(both, level, late, cluster), "promote 3");
    });

    test("the last primary returns, and after its own upgrade only if no standby has the indexes' order", () => {
      const all = { 1: "0/200", ...level };
      assert.equal(outcome({ 1: old, ...both }, all), "promote 1");
      assert.equal(outcome({ 1: upgraded, ...both }, all), "promote 1");
      assert.equal(outcome({ 1: upgraded, 2: upgraded, 3: old }, all), "promote 3");
    });

    test("the other standby gets time to fetch the WAL of such a node", () => {
      const [reported, lsns] = [
        { 2: upgraded, 3: old },
        { 2: "0/300", 3: "0/200" },
      ];
      assert.match(outcome(reported, lsns, early), mode === "quorum" ? refusal : /waiting for c to fetch the WAL of b/);
      assert.match(outcome(reported, lsns), mode === "quorum" ? refusal : /^promote 3$/);
    });
  });

  describe(`slots in ${mode} mode`, () => {
    const lacking = { facts: { lacksSlots: true } } as const;

    test("of two equal standbys, the one with the slots is promoted", () => {
      assert.equal(outcome({ 2: lacking, 3: {} }, level), "promote 3");
      assert.equal(outcome({ 2: {}, 3: lacking }, level), "promote 2");
      assert.equal(outcome({ 2: lacking, 3: unfit }, level, early), "promote 2");
    });

    test("the one with the slots gets time to catch up, but no commit is given up for it", () => {
      const lsns = { 2: "0/300", 3: "0/200" };
      assert.match(outcome({ 2: lacking, 3: {} }, lsns, early), /waiting for c to catch up, because b would lose/);
      assert.equal(outcome({ 2: lacking, 3: {} }, lsns), "promote 2");
      assert.equal(outcome({ 2: lacking, 3: lacking }, lsns, early), "promote 2");
    });

    test("a standby without a slot offers its WAL only if another has all slots", () => {
      const yields = (reported: Reported) =>
        yieldsToOthers({ state: recruiting().state, gossip: heard(reported), now }, 2);
      assert.deepEqual(
        [yields({ 2: lacking, 3: {} }), yields({ 2: lacking, 3: lacking }), yields({ 2: {}, 3: {} })],
        [true, false, false],
      );
    });
  });
}
