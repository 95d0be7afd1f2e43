import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { failedStartAgoMs, failedStarts, noteStart } from "../../../../src/postgres/prepare/last-start.js";
import { migrateNode } from "../../../../src/storage/index.js";

test("a failed start with a future timestamp counts as just now, so a clock change does not prolong the wait", (t) => {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica_start_"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  mkdirSync(join(pgdata, "global"));
  writeFileSync(join(pgdata, "global", "pg_control"), "");
  assert.equal(failedStartAgoMs(pgdata, pgdata), null);
  noteStart(pgdata, pgdata);
  const later = Date.now() / 1000 + 3600;
  utimesSync(join(pgdata, "last-start"), later, later);
  assert.equal(failedStartAgoMs(pgdata, pgdata), 0);
  utimesSync(join(pgdata, "global", "pg_control"), later, later);
  assert.equal(failedStartAgoMs(pgdata, pgdata), null, "it came up");
  const program = join(pgdata, "postgres");
  copyFileSync("/bin/cat", program);
  const server = spawn(program, { cwd: pgdata });
  t.after(() => server.kill());
  writeFileSync(join(pgdata, "postmaster.pid"), `${server.pid}\n${pgdata}\n`);
  noteStart(pgdata, pgdata);
  rmSync(join(pgdata, "postmaster.pid"));
  assert.equal(failedStartAgoMs(pgdata, pgdata), null, "it ran already");
});

test("failed starts are counted until pg_control changes, also without that file and after a note of 0.7.0", async (t) => {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica_start_"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  const afterStart = () => {
    noteStart(pgdata, pgdata);
    return failedStarts(pgdata, pgdata);
  };
  assert.deepEqual([failedStarts(pgdata, pgdata), afterStart(), afterStart()], [0, 1, 2]);
  writeFileSync(join(pgdata, "last-start"), "undefined");
  await migrateNode({ stateDir: pgdata });
  assert.deepEqual([failedStarts(pgdata, pgdata), afterStart()], [1, 2]);
  mkdirSync(join(pgdata, "global"));
  writeFileSync(join(pgdata, "global", "pg_control"), "");
  assert.deepEqual([failedStarts(pgdata, pgdata), afterStart()], [0, 1]);
});
