import assert from "node:assert/strict";
import { test } from "node:test";
import { StorageCheck } from "../../../../src/agent/server/storage-check.js";
import { LogLines, settle } from "../fakes.js";

test("storage is verified by a recent write, but not for a timeout after a stall", async () => {
  const clock = { activeMs: 0 };
  const writes: Array<() => void> = [];
  const check = new StorageCheck({
    clock,
    log: new LogLines().logger,
    probeStorage: () => new Promise((resolve) => writes.push(resolve)),
    leaseMs: () => 1000,
    unresponsiveTimeoutMs: () => 5000,
  });
  const verifiedAfterWrite = async (durationMs: number) => {
    check.run();
    clock.activeMs += durationMs;
    check.run();
    assert.equal(writes.length, 1, "one write at a time");
    writes.pop()?.();
    await settle();
    return check.isVerified;
  };
  assert.equal(check.isVerified, false);
  assert.equal(await verifiedAfterWrite(10), true);
  clock.activeMs += 1001;
  assert.equal(check.isVerified, false);
  assert.equal(await verifiedAfterWrite(20_000), false);
  assert.equal(await verifiedAfterWrite(10), false);
  clock.activeMs += 5000;
  assert.equal(await verifiedAfterWrite(10), true);
});
