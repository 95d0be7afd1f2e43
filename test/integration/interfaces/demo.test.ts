// The README's demo. It creates a cluster of its own.
import assert from "node:assert/strict";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { bindir, runTool, temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";

const directory = temporaryDirectory();
const names = ["a", "b", "c"];
const saveLogs = names.map((name) => trackLog(join(directory, `${name}.log`)));
after(() => {
  for (const save of saveLogs) save();
  rmSync(directory, { recursive: true, force: true });
});

test("demo --failover passes its checks and stops its servers", async () => {
  const output = await runTool("pg_replica", ["demo", "--failover", "--directory", directory, "--bindir", bindir]);
  assert.match(output, /All checks passed in both failovers/);
  for (const name of names) assert(!existsSync(join(directory, name, "postmaster.pid")), `${name} is still running`);
});
