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

test("demo --failover loses commits only where it has said so, and stops its servers", async () => {
  const output = await runTool("pg_replica", ["demo", "--failover", "--directory", directory, "--bindir", bindir]);
  const [start = "", crash = "", async = "", quorum = "", ...more] = output.split(/^\d\. /m);
  assert.match(start, /Status page: http:\/\/127\.0\.0\.1:\d+\/\n.*causes 3 failures/s);
  assert.match(crash, /^PostgreSQL crashes.*The client commits again.*Lost: 0 of [1-9]/s);
  assert.match(async, /asynchronous mode.*on purpose.*The client commits again.*rewound.*Lost: [1-9]/s);
  assert.match(quorum, /quorum mode.*The client commits again.*rewound.*Lost: 0 of [1-9].*All checks passed/s);
  assert.deepEqual(more, []);
  assert.doesNotMatch(output, /Ctrl-C/);
  for (const name of names) assert(!existsSync(join(directory, name, "postmaster.pid")), `${name} is still running`);
});
