import assert from "node:assert/strict";
import { test } from "node:test";
import { witnessSettings } from "../../../../src/control/config/agent-config.js";
import { checkAgentBlocks, checkLapses, checkLeaseWait } from "../../../../src/control/values/lapses.js";

test("doctor warns of ten lapses within an hour, without blocking anything", () => {
  const [finding] = checkLapses({ count: 10, totalMs: 500, inLastHour: 10 });
  assert.deepEqual([finding?.check, finding?.level, finding?.blocks], ["lapses", "warning", []]);
});

test("doctor ignores occasional lapses, old ones, and a library that counts none", () => {
  assert.deepEqual(checkLapses({ count: 500, totalMs: 600_000, inLastHour: 9 }), []);
  assert.deepEqual(checkLapses(undefined), []);
});

test("doctor warns if clients stop waiting before the failover delay is over, unless the wait is turned off", () => {
  const warnings = (leaseWaitMs: number) => checkLeaseWait({ leaseWaitMs, failoverDelayMs: 30_000 }).length;
  assert.deepEqual([0, 10_000, 30_000].map(warnings), [0, 1, 0]);
  assert.deepEqual(checkLeaseWait(witnessSettings), []);
});

test("doctor warns once the agent's own work has stalled it for more than half the lease", () => {
  assert.deepEqual(checkAgentBlocks(1500, 3000), []);
  const [finding] = checkAgentBlocks(1501, 3000);
  assert.deepEqual([finding?.subject, finding?.level, finding?.blocks], ["agent", "warning", []]);
});
