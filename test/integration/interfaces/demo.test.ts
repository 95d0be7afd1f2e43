// The README's demo. It creates a cluster of its own.
import assert from "node:assert/strict";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { bindir, runTool, temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";

const directory = temporaryDirectory();
const names = ["db1", "db2", "db3"];
const saveLogs = names.map((name) => trackLog(join(directory, `${name}.log`)));
after(() => {
  for (const save of saveLogs) save();
  rmSync(directory, { recursive: true, force: true });
});

test("demo --failover loses no acknowledged commit, and stops its servers", async () => {
  const output = await runTool("pg_replica", ["demo", "--failover", "--directory", directory, "--bindir", bindir]);
  const [start = "", ...rounds] = output.split(/^\d\. /m);
  assert.match(start, /Status page: http:\/\/127\.0\.0\.1:\d+\/\n.*causes 2 failures/s);
  assert.equal(rounds.length, 2);
  for (const round of rounds)
    assert.match(
      round,
      /host is lost.*The client commits again.*rewound.*All [1-9]\d* acknowledged commits are on db/s,
    );
  assert.match(output, /All checks passed/);
  assert.doesNotMatch(output, /Ctrl-C/);
  for (const name of names) assert(!existsSync(join(directory, name, "postmaster.pid")), `${name} is still running`);
});
