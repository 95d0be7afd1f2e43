import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { readJournal, writeJournal } from "../../../../src/postgres/prepare/journal.js";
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

test("a damaged journal is an error that names its file", () => {
  for (const text of ["", "{}", '{"format":1,"kind":"swap","phase":"move-in"}']) {
    assert.throws(() => readJournal(nodeWith("rejoin.phase", text).stateDir), /rejoin\.phase/);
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
