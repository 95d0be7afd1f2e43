import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { findCloneObstacles } from "../../../../src/postgres/prepare/clone-obstacles.js";
import { removeTreeSync } from "../../../../src/storage/deletion.js";

// Root can read everything. Each test file has its own process.
if (process.getuid?.() === 0) process.setuid?.(65534);

test("findCloneObstacles reports what a base backup fails on, and nothing that it skips", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "pg_replica-copyable-"));
  t.after(() => removeTreeSync(root, "own"));
  const pgdata = join(root, "data");
  const add = (path: string, mode: number) => {
    mkdirSync(dirname(join(pgdata, path)), { recursive: true });
    writeFileSync(join(pgdata, path), "15\n", { mode });
  };
  const longName = "x".repeat(100);
  for (const path of ["PG_VERSION", "base/1/1259", "pg_tblspc/readable", longName]) add(path, 0o400);
  const skipped = ["pg_wal/a", "pg_stat_tmp/a", "base/pgsql_tmp/a", "../space/a", "../space/PG_14_1/a"];
  skipped.push("base/1/2608_fsm", "global/1262.1", "../space/PG_15_1/5/t3_16384");
  for (const path of [...skipped, "base/1/1259.bak", "../space/PG_15_1/a"]) add(path, 0);
  mkdirSync(join(pgdata, "lost+found"), { mode: 0 });
  symlinkSync(join(root, "space"), join(pgdata, "pg_tblspc/7"));
  symlinkSync(join(root, "space"), join(pgdata, "log"));
  const paths = (await findCloneObstacles(pgdata)).map(({ path }) => path);
  assert.deepEqual(paths, ["base/1/1259.bak", "lost+found", "pg_tblspc/7/PG_15_1/a", longName]);
  assert.equal((await findCloneObstacles(pgdata, 2)).length, 2);
});
