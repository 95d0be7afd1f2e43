import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { budgetSeconds, describeSelection, needsOwnVersion, pathsOf, selectTests } from "../../runner/affected.js";
import { jobsOf } from "../../runner/plan.js";
import { recordedSeconds } from "../../runner/records.js";
import { subjects } from "../../runner/subjects.js";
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

const small = {
  sources,
  isQuick,
  cpuSeconds: (file: string) => (file.includes("/integration/") || file.includes("zoo") ? 10 : 1),
};
const namesOf = (files: readonly string[]) => files.map((file) => basename(file, ".test.ts")).join(" ");

for (const [what, changed, expected] of [
  ["a test selects only itself", "test/integration/failover/loss.test.ts", "loss"],
  ["a deleted test selects nothing", "test/unit/gone.test.ts", ""],
  ["a helper selects its indirect users", "test/support/writer.ts", "loss"],
  ["the harness selects the quick tier", "test/harness/cluster.ts", "links raft types kill"],
  ["the chaos program selects its runs", "test/chaos/plan.ts", "rounds"],
  ["a page selects the tests that read it", "docs/guide.md", "links guide"],
  ["a module selects its subject before the main paths", "src/agent/retention/x.ts", "links copies kill"],
  ["shared code selects its cheap unit tests first, and its long ones last", "src/raft/log.ts", "raft links kill zoo"],
  ["a module selects the integration tests that import it", "src/storage/meta.ts", "links kill copies"],
] as const) {
  test(`a change of ${what}`, () => assert.equal(namesOf(selectTests([changed], small).chosen), expected));
}

test("the budget leaves out the least telling files and names them, but never a changed test", () => {
  const selection = selectTests(["src/raft/log.ts"], small, 12);
  assert.deepEqual([namesOf(selection.chosen), namesOf(selection.leftOut)], ["raft links kill", "zoo"]);
  assert.match(describeSelection(selection, small).join("\n"), /left out 1 files \(about 10 s.*\n {2}test\/unit\/zoo/);
  assert.equal(namesOf(selectTests(["test/unit/zoo.test.ts"], small, 1).chosen), "zoo");
});

const files = ["src", "simulation", "test"].flatMap((top) =>
  readdirSync(top, { recursive: true, encoding: "utf8" }).flatMap((path) =>
    path.endsWith(".ts") ? [join(top, path)] : [],
  ),
);
const texts = new Map(files.map((file) => [file, readFileSync(file, "utf8")]));
const real = {
  sources: texts,
  isQuick: (file: string) => jobsOf(file, texts.get(file) ?? "", 15)[0]?.tier === "quick",
  cpuSeconds: recordedSeconds(),
};

test("every subject names tests that exist", () => {
  const paths = subjects.flatMap(([, row]) => pathsOf(row));
  assert.deepEqual(
    paths.filter((path) => !existsSync(path)),
    [],
  );
});

const election = "src/control/failover/election/elect.ts";

for (const [changed, expected] of [
  [
    [election],
    "failover/kill failover/eligibility quorum/three-nodes quorum/five-nodes quorum/lost simulation/scenarios",
  ],
  [
    ["src/control/failover/quorum/set-change.ts"],
    "quorum/three-nodes quorum/five-nodes quorum/lost simulation/scenarios",
  ],
  [["src/agent/failover/switchover.ts"], "switchover/switchover switchover/abort clients/pooler failover/kill"],
  [["src/agent/failover/tracker.ts"], "sites/standby-cluster sites/standby-failover sites/standby-sources"],
  [["src/raft/election.ts"], "simulation/scenarios failover/partition membership/grow-and-shrink failover/kill"],
  [["src/control/consensus/codec.ts"], "upgrade/from-0.10.0 upgrade/from-0.1.0 simulation/scenarios"],
  [["src/transport/handshake.ts"], "security/tls upgrade/from-0.1.0 upgrade/from-0.10.0 failover/kill"],
  [["src/postgres/prepare/rewind.ts"], "prepare/prepare prepare/cases prepare/own-wal rejoin/give-up failover/kill"],
  [["src/agent/retention/slot-copier.ts"], "slots/logical-slots slots/logical-failover slots/copies"],
  [
    ["extension/fence/fence.c"],
    "extension/fence extension/fence-table extension/lapse extension/sync-wait failover/kill",
  ],
  [["src/features/proxy/cli/controller/follow.ts"], "clients/pooler clients/proxies clients/proxy-outages"],
  [["src/features/backups/state/schedule.ts"], "backups/managed backups/repository backups/restore"],
  [["src/cli/setup/setup.ts"], "setup/setup manual/tutorial packaging/installation"],
  [["src/cli/inspect/doctor.ts"], "interfaces/doctor chaos/doctor interfaces/surfaces"],
  [["src/page/cards.ts"], "interfaces/page"],
  [["docs/tutorial.md"], "manual/tutorial"],
  [[election, "src/cli/setup/setup.ts", "src/page/cards.ts"], "quorum/three-nodes setup/setup interfaces/page"],
] as const) {
  test(`a change of ${changed.join(" and ")} selects ${expected}, on one version and within the budget`, () => {
    const { chosen } = selectTests(changed, real);
    assert.deepEqual(
      pathsOf(expected).filter((path) => !chosen.includes(path)),
      [],
    );
    assert.deepEqual(chosen.filter(needsOwnVersion), []);
    assert(chosen.reduce((sum, file) => sum + real.cpuSeconds(file), 0) <= budgetSeconds);
  });
}

test("a change of the election runs its unit tests, and says that the simulator's batch was left out", () => {
  const { chosen, leftOut } = selectTests([election], real);
  assert(chosen.includes("test/unit/control/failover/election/quorum.test.ts"));
  assert(leftOut.includes("test/unit/simulation/batch.test.ts"));
});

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
