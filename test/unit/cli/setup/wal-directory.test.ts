import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { moveWal } from "../../../../src/cli/setup/wal-directory.js";

function directoriesAfter(t: TestContext, script: string): [pgdata: string, waldir: string] {
  const cwd = mkdtempSync(join(tmpdir(), "pg_replica-wal-"));
  t.after(() => rmSync(cwd, { recursive: true }));
  execFileSync("sh", ["-ec", `mkdir -p data/pg_wal/archive_status; echo whole > data/pg_wal/1; ${script}`], { cwd });
  return [join(cwd, "data"), join(cwd, "wal")];
}

test("moving the WAL continues after an interruption at each step", async (t) => {
  const steps = [
    'ln -s "$PWD/wal" data/pg_wal.new',
    "mkdir wal; echo half > wal/1",
    "cp -r data/pg_wal/* wal; mv data/pg_wal data/pg_wal.old",
    "mv data/pg_wal.new data/pg_wal",
    "rm -r data/pg_wal.old",
  ];
  for (let done = 0; done <= steps.length; done += 1) {
    const [pgdata, waldir] = directoriesAfter(t, steps.slice(0, done).join("; "));
    await moveWal(pgdata, waldir);
    assert.deepEqual([readdirSync(pgdata), readlinkSync(join(pgdata, "pg_wal"))], [["pg_wal"], waldir]);
    assert.deepEqual(
      [readdirSync(waldir), readFileSync(join(waldir, "1"), "utf8")],
      [["1", "archive_status"], "whole\n"],
    );
  }
});

test("the WAL is not moved into a directory that has other files, or into the data directory", async (t) => {
  const [pgdata, waldir] = directoriesAfter(t, "mkdir wal; echo other > wal/1");
  await assert.rejects(moveWal(pgdata, waldir), /is not empty/);
  await assert.rejects(moveWal(pgdata, join(pgdata, "wal")), /overlap/);
  assert.equal(readFileSync(join(waldir, "1"), "utf8"), "other\n");
});
