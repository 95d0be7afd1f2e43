import assert from "node:assert/strict";
import { test } from "node:test";
import { unmetCondition } from "../../../../src/control/server/restart-conditions.js";

test("a restart happens only if all of its conditions hold", () => {
  const self = { name: "b", role: "standby", serverVersion: "15.9", pendingRestart: false } as const;
  assert.equal(unmetCondition({ role: "replica", olderThan: "15.10" }, self), null);
  assert.equal(unmetCondition({ pendingOnly: true }, self), 'node "b" has no pending restart');
  assert.equal(unmetCondition({ role: "primary" }, self), 'node "b" is not the primary');
  assert.equal(unmetCondition({ olderThan: "15.9" }, self), 'node "b" already runs PostgreSQL 15.9');
});

test("a primary with a pending restart meets the conditions that describe it", () => {
  const self = { name: "a", role: "primary", serverVersion: "15.9", pendingRestart: true } as const;
  assert.equal(unmetCondition({ pendingOnly: true }, self), null);
  assert.equal(unmetCondition({ role: "primary" }, self), null);
  assert.equal(unmetCondition({ role: "replica" }, self), 'node "a" is the primary');
});

test("a server whose version is unknown is not exempt from a restart", () => {
  const self = { name: "b", role: "standby", serverVersion: null, pendingRestart: false } as const;
  assert.equal(unmetCondition({ olderThan: "15.9" }, self), null);
});
