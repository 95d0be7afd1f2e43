import assert from "node:assert/strict";
import { test } from "node:test";
import { unmetCondition } from "../../../src/control/restart-conditions.js";

test("a restart happens only if all of its conditions hold", () => {
  const self = { name: "b", role: "standby", serverVersion: "15.9", pendingRestart: false } as const;
  assert.equal(unmetCondition({ role: "replica", olderThan: "15.10" }, self), null);
  assert.equal(unmetCondition({ pendingOnly: true }, self), 'node "b" has no pending restart');
  assert.equal(unmetCondition({ role: "primary" }, self), 'node "b" is not the primary');
  assert.equal(unmetCondition({ olderThan: "15.9" }, self), 'node "b" already runs PostgreSQL 15.9');
});
