import assert from "node:assert/strict";
import { appendFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Crashes, findCrashes } from "../../chaos/crashes.js";

const segfault = "LOG:  server process (PID 412) was terminated by signal 11: Segmentation fault";
const abort = "LOG:  checkpointer process (PID 17) was terminated by signal 6: Aborted";
const killed = "pg_replica supervise: /usr/lib/postgresql/15/bin/postgres was terminated by SIGKILL";
const noSpace = 'PANIC:  could not write to file "pg_wal/xlogtemp.17": No space left on device';
const panic = "PANIC:  could not locate a valid checkpoint record";

test("a signal or PANIC is a crash unless the matching fault was injected", () => {
  for (const line of [segfault, abort, killed, noSpace, panic]) assert.deepEqual(findCrashes([line], []), [line]);
  assert.deepEqual(findCrashes([killed, noSpace], ["kill"]), [noSpace]);
  assert.deepEqual(findCrashes([killed, noSpace], ["fullDisk"]), [killed]);
  assert.deepEqual(findCrashes([segfault, abort, panic], ["kill", "fullDisk"]), [segfault, abort, panic]);
  assert.deepEqual(findCrashes([panic, noSpace], ["walLost"]), [noSpace]);
});

test("the abort that follows a PANIC is not a second crash", () => {
  assert.deepEqual(findCrashes([noSpace, abort], ["fullDisk"]), []);
  assert.deepEqual(findCrashes([panic, abort], []), [panic]);
});

test("an interrupted archive command or a worker's error exit is not a crash", () => {
  const lines = [
    "FATAL:  archive command was terminated by signal 3: Quit",
    'LOG:  background worker "logical replication worker" (PID 90) exited with exit code 1',
  ];
  assert.deepEqual(findCrashes(lines, []), []);
});

test("an injected kill explains a crash only on its node and in its round", async (context) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-crashes-"));
  context.after(() => rmSync(directory, { recursive: true }));
  const nodes = ["a", "b"].map((name) => ({ name, logFile: join(directory, name) }));
  const crashes = new Crashes();
  crashes.expect("kill", ["a"]);
  for (const { logFile } of nodes) appendFileSync(logFile, `${killed}\n`);
  await crashes.collect(nodes);
  assert.deepEqual(crashes.found, [`node b crashed: ${killed}`]);
  appendFileSync(join(directory, "a"), `${killed}\n`);
  await crashes.collect(nodes);
  assert.deepEqual(crashes.found, [`node b crashed: ${killed}`, `node a crashed: ${killed}`]);
});
