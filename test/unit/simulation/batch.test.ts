// A fixed batch of general schedules for each stack.
// @common
// @tier release
// @long
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const main = fileURLToPath(new URL("../../../simulation/main.js", import.meta.url));

for (const [stack, count] of Object.entries({ agent: 344, features: 61, liveness: 118, raft: 500 })) {
  test(`${count} schedules of the ${stack} stack on 3 and 5 nodes break no invariant`, () => {
    const batch = ["--stack", stack, "--seed", "1000", "--schedules", String(count), "--nodes", "3,5"];
    const args = [main, ...batch, "--workers", "1", "--no-recorded", "--keep-going", "--json"];
    const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
    const { schedules, violations } = JSON.parse(stdout || assert.fail(stderr));
    assert.deepEqual({ schedules, violations }, { schedules: count, violations: 0 }, stderr);
  });
}
