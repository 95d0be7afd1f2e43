import assert from "node:assert/strict";
import { test } from "node:test";
import { addsIdentity } from "../../../../src/control/standby-cluster/consent.js";

test("what is known of the upstream may be completed, but never by another cluster or generation", () => {
  const generation = 2;
  assert.equal(addsIdentity({ clusterId: "a" }, { clusterId: "a", generation }), true);
  assert.equal(addsIdentity({ clusterId: "a" }, { clusterId: "b", generation }), false);
  assert.equal(addsIdentity({ clusterId: "a", generation }, { clusterId: "a", generation: 3 }), false);
});
