import assert from "node:assert/strict";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { withdrawIntent } from "../../../../src/postgres/prepare/state.js";

test("an intent can be withdrawn only until prepare has begun", (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pg_replica-intent-"));
  t.after(() => rmSync(stateDir, { recursive: true }));
  const [intent, phase] = [join(stateDir, "rejoin.json"), join(stateDir, "rejoin.phase")];
  assert.equal(withdrawIntent(stateDir), false);
  writeFileSync(intent, "{}");
  writeFileSync(phase, "{}");
  assert.deepEqual([withdrawIntent(stateDir), existsSync(intent)], [false, true]);
  rmSync(phase);
  assert.deepEqual([withdrawIntent(stateDir), existsSync(intent)], [true, false]);
});
