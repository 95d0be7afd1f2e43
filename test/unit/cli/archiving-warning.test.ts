import assert from "node:assert/strict";
import { test } from "node:test";
import { warnOfArchiving } from "../../../src/cli/manage/failover.js";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { warning } from "../../../src/control/values/findings.js";
import type { NodeView } from "../../../src/control/view/node-view.js";

const noKey = warning("backup", "repository", "cannot use the backup repository: no key", "Install the key.");
const members = [
  { name: "a", role: "primary", findings: [noKey] },
  { name: "b", role: "standby", findings: [noKey] },
  { name: "c", role: "standby", findings: [warning("backup", "pgBackRest", "it is slow", "Upgrade it.")] },
];

function warningsFor(candidate: string | null): string[] {
  const notes: string[] = [];
  const terminal = { note: (text: string) => void notes.push(text) } as Terminal;
  warnOfArchiving({ members } as unknown as NodeView, candidate, terminal);
  return notes;
}

test("a change of primary warns of each possible successor that could not archive", () => {
  const ofB = `warning: if b becomes the primary, WAL archiving and backups may stop: ${noKey.problem}. Install the key.`;
  assert.deepEqual(["b", null, "c"].map(warningsFor), [[ofB], [ofB], []]);
});
