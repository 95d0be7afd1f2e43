import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { isDataUnusable, readRewindRecord, writeRewindRecord } from "../../../../src/postgres/prepare/state.js";

test("the record of a rewind can be read back when it is larger than 16 MB", (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pg_replica-record-"));
  t.after(() => rmSync(stateDir, { recursive: true }));
  const sizes = Object.fromEntries(Array.from({ length: 17 }, (_, n) => [String(n).padEnd(2 ** 20, "x"), n]));
  writeRewindRecord(stateDir, { format: 1, divergence: "0/1", sizes });
  assert.equal(Object.keys(readRewindRecord(stateDir)?.sizes ?? {}).length, 17);
});

test("a hold or a journal of 0.10.0 makes the data unusable, even before it is converted", (t) => {
  const stateDir = mkdtempSync(join(tmpdir(), "pg_replica-record-"));
  t.after(() => rmSync(stateDir, { recursive: true }));
  for (const name of ["rejoin.hold", "rejoin.phase"]) {
    assert.equal(isDataUnusable(stateDir), false);
    writeFileSync(join(stateDir, name), "");
    assert.equal(isDataUnusable(stateDir), true);
    rmSync(join(stateDir, name));
  }
});
