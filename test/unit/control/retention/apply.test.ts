import assert from "node:assert/strict";
import { test } from "node:test";
import { noSlots } from "../../../../src/control/state/retention.js";
import { steadyCluster } from "../fixtures.js";

test("a slot record is added to the history only if it has a text", () => {
  const cluster = steadyCluster();
  const entries = cluster.state.history.length;
  for (const [at, text] of ["", "Slot s was dropped.", ""].entries()) {
    cluster.apply({ type: "recordSlots", token: cluster.first, record: { ...noSlots, version: at + 1 }, text });
  }
  assert.deepEqual(
    cluster.state.history.slice(entries).map(({ text }) => text),
    ["Slot s was dropped."],
  );
});

test("a replaced primary cannot record an archive position", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const record = { fromLsn: "0/900", fromTimeline: 2 };
  cluster.refused({ type: "recordArchive", token: cluster.first, record }, "stale-token");
});

test("a primary that does not archive removes the archive position", () => {
  const cluster = steadyCluster();
  const token = cluster.first;
  cluster.apply({ type: "recordArchive", token, record: { fromLsn: "0/900", fromTimeline: 2 } });
  cluster.apply({ type: "recordArchive", token, record: null });
  assert.equal(cluster.state.archive, undefined);
});

test("a promotion that continues the archived history moves the archive position back no further than its own", () => {
  const afterPromotionAt = (lsn: string) => {
    const cluster = steadyCluster();
    cluster.apply({ type: "recordArchive", token: cluster.first, record: { fromLsn: "0/900", fromTimeline: 2 } });
    cluster.apply({ type: "promote", token: cluster.begin(), node: 2, parent: cluster.first, lsn, text: "" });
    return cluster.state.archive?.fromLsn;
  };
  assert.equal(afterPromotionAt("0/800"), "0/800");
  assert.equal(afterPromotionAt("0/A00"), "0/900");
});
