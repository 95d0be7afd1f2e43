import assert from "node:assert/strict";
import { test } from "node:test";
import { addsIdentity, mayDiscard } from "../../../../src/control/standby-cluster/consent.js";

test("what is known of the upstream may be completed, but never by another cluster or generation", () => {
  const generation = 2;
  assert.equal(addsIdentity({ clusterId: "a" }, { clusterId: "a", generation }), true);
  assert.equal(addsIdentity({ clusterId: "a" }, { clusterId: "b", generation }), false);
  assert.equal(addsIdentity({ clusterId: "a", generation }, { clusterId: "a", generation: 3 }), false);
});

test("a consent that the standby leader has used still covers a late node's own timeline, but not the upstream's", () => {
  const token = { term: 2, index: 9 };
  const standby = { since: token, timeline: 2, upstream: { dsn: "host=up" }, consent: { token, timeline: 2 } };
  const discards = (timeline: number) =>
    mayDiscard(
      standby as Parameters<typeof mayDiscard>[0],
      { term: 1, index: 3 },
      { own: { timeline, lsn: "0/530" }, shared: { timeline: 2, lsn: "0/510" } },
      { history: { timeline: 2 } } as Parameters<typeof mayDiscard>[3],
    );
  assert.deepEqual([discards(3), discards(2)], [true, false]);
});
