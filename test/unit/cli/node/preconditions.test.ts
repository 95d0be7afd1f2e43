import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { requireSeparateState } from "../../../../src/cli/node/preconditions.js";

test("a state directory that contains the database is not emptied", (t) => {
  const home = mkdtempSync(join(tmpdir(), "state-"));
  t.after(() => rmSync(home, { recursive: true }));
  const pgdata = join(home, "data");
  mkdirSync(pgdata);
  symlinkSync(home, join(home, "link"));
  for (const stateDir of [home, pgdata, `${pgdata}/..`, join(home, "link")])
    assert.throws(() => requireSeparateState(stateDir, pgdata), /has to be emptied, but contains ".*data"/);
  for (const stateDir of [join(pgdata, "pg_replica"), join(home, "dat"), join(home, "state")])
    assert.doesNotThrow(() => requireSeparateState(stateDir, pgdata));
});
