import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import {
  readClonePhase,
  readJournal,
  readPhase,
  removeJournal,
  writeJournal,
} from "../../../../src/postgres/prepare/journal.js";
import { isHeld, writeIntent } from "../../../../src/postgres/prepare/state.js";

const root = mkdtempSync(join(tmpdir(), "pg_replica-journal-"));
after(() => rmSync(root, { recursive: true }));

function nodeWith(name: string, text: string): { pgdata: string; stateDir: string } {
  const pgdata = mkdtempSync(join(root, "data-"));
  const stateDir = join(pgdata, "pg_replica");
  mkdirSync(stateDir);
  writeFileSync(join(stateDir, name), text);
  return { pgdata, stateDir };
}

test("a rejoin of releases up to 0.4.0 is read with all its fields", () => {
  const released = { format: 1, phase: "move-in", from: "staging", recovered: true, kept: "given-up" };
  const { pgdata, stateDir } = nodeWith("rejoin.phase", `${JSON.stringify(released)}\n`);
  assert.deepEqual(readPhase(stateDir), { ...released, kind: "rejoin" });
  assert.equal(readClonePhase(pgdata), null);
});

for (const phase of ["copy", "move-in"]) {
  test(`a clone that releases up to 0.4.0 left in phase "${phase}" continues in the journal`, () => {
    const { pgdata, stateDir } = nodeWith("clone.phase", `${phase}\n`);
    assert.deepEqual([readClonePhase(pgdata), readPhase(stateDir)], [phase, null]);
    writeJournal(stateDir, { format: 1, kind: "clone", phase: "move-in" });
    assert.deepEqual([readClonePhase(pgdata), readPhase(stateDir)], ["move-in", null]);
    removeJournal(stateDir);
    assert.deepEqual(readdirSync(stateDir), []);
  });
}

test("a damaged journal is an error that names its file", () => {
  for (const name of ["clone.phase", "rejoin.phase"]) {
    for (const text of ["", "{}", '{"format":1,"kind":"swap","phase":"move-in"}']) {
      assert.throws(() => readJournal(nodeWith(name, text).stateDir), new RegExp(name));
    }
  }
});

test("a swap keeps the server held, even before it has dropped the rejoin that the hold requested", () => {
  const { stateDir } = nodeWith("rejoin.hold", "stop");
  const source = { node: "a", dsn: "" };
  writeIntent(stateDir, {
    format: 1,
    token: "1.1",
    source,
    method: "rebuild",
    why: "",
    timeline: 1,
    systemIdentifier: "1",
    hold: "stop",
  });
  assert.equal(isHeld(stateDir), false);
  const layout = { format: 1, major: 15, walDirectory: null, tablespaces: {} } as const;
  for (const phase of ["move-out", "move-in"] as const) {
    writeJournal(stateDir, { format: 1, kind: "swap", phase, layout });
    assert.equal(isHeld(stateDir), true);
  }
});
