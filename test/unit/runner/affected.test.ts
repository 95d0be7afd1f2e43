import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { affectedTests } from "../../runner/affected.js";
import { changedSince } from "../../runner/work-tree.js";

const imports = (...paths: string[]) => paths.map((path) => `import { x } from "${path}.js";\n`).join("");
const sources = new Map([
  ["src/raft/node.ts", imports("./log")],
  ["test/harness/cluster.ts", imports("../../src/raft/log")],
  ["test/support/load.ts", imports("./writer")],
  ["test/unit/raft.test.ts", imports("../../src/raft/node")],
  ["test/unit/zoo.test.ts", imports("../../src/raft/node")],
  ["test/unit/types.test.ts", 'import type { X } from "../../src/raft/log.js";'],
  ["test/unit/docs/links.test.ts", ""],
  ["test/integration/failover/kill.test.ts", imports("../../harness/cluster")],
  ["test/integration/failover/loss.test.ts", imports("../../harness/cluster", "../../support/load")],
  ["test/integration/slots/copies.test.ts", imports("../../../src/storage/meta")],
  ["test/integration/manual/guide.test.ts", 'read("docs/guide.md")'],
  ["test/integration/chaos/rounds.test.ts", ""],
]);
const isQuick = (file: string) => /raft|types|links|kill/.test(file);

for (const [what, changed, expected] of [
  ["a test selects only itself", "test/integration/failover/loss.test.ts", "loss"],
  ["a deleted test selects nothing", "test/unit/gone.test.ts", ""],
  ["a helper selects its indirect users", "test/support/writer.ts", "loss"],
  ["the harness selects the quick tier", "test/harness/cluster.ts", "kill links raft types"],
  ["the chaos program selects its runs", "test/chaos/plan.ts", "rounds"],
  ["a page selects the tests that read it", "docs/guide.md", "guide links"],
  ["a feature selects the folder of that name", "src/control/failover/election.ts", "kill loss links"],
  ["a feature selects its tests under another name", "src/agent/retention/x.ts", "copies links"],
  ["shared code selects its quick unit tests and the main paths", "src/raft/log.ts", "kill links raft"],
  ["a module selects the integration tests that import it", "src/storage/meta.ts", "kill copies links"],
] as const) {
  test(`a change of ${what}`, () => {
    const names = affectedTests([changed], sources, isQuick).map((file) => basename(file, ".test.ts"));
    assert.equal(names.join(" "), expected);
  });
}

test("committed, edited, renamed and new files count as changed, but not the base's later commits", (t) => {
  const cwd = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(cwd, { recursive: true }));
  const git = (...args: string[]) =>
    execFileSync("git", ["-c", "user.name=t", "-c", "user.email=t@example.org", ...args], {
      cwd,
      env: { PATH: process.env.PATH },
      stdio: "pipe",
    });
  const commit = (...files: string[]) => {
    for (const file of files) writeFileSync(join(cwd, file), file);
    git("add", ".");
    git("commit", "-m", "test");
  };
  git("init", "-b", "base");
  commit("same", "edited", "old");
  commit("later");
  git("checkout", "-b", "topic", "HEAD~");
  commit("committed");
  git("mv", "old", "renamed");
  for (const file of ["edited", "new é"]) writeFileSync(join(cwd, file), "");
  assert.deepEqual(changedSince("base", cwd).sort(), ["committed", "edited", "new é", "old", "renamed"]);
  assert.throws(() => changedSince("typo", cwd), /--changed needs .*typo/);
});
