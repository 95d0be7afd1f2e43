import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { syncDataDirectory } from "../../../../src/postgres/server/tools.js";
import { volumesForSyncfs } from "../../../../src/postgres/volumes/file-systems.js";

function directoryIn(t: TestContext, parent: string): string {
  const path = mkdtempSync(join(parent, "pg_replica-sync-"));
  t.after(() => rmSync(path, { recursive: true }));
  mkdirSync(join(path, "pg_tblspc"));
  return path;
}

test("syncfs is used once for a volume, and not before Linux 5.8", (t) => {
  const directory = directoryIn(t, "/dev/shm");
  symlinkSync(directoryIn(t, "/dev/shm"), join(directory, "pg_tblspc", "16384"));
  for (const kernel of ["5.8.0-1-amd64", "6.1.0"]) assert.equal(volumesForSyncfs(directory, kernel)?.length, 1);
  for (const kernel of ["5.7.19", "4.18.0-553.el8", "unknown"]) assert.equal(volumesForSyncfs(directory, kernel), null);
});

for (const link of ["pg_wal", "pg_tblspc/16384"]) {
  test(`every file is synced if ${link} is on a file system of an unknown type`, async (t) => {
    const [directory, bindir] = [directoryIn(t, "/dev/shm"), directoryIn(t, tmpdir())];
    symlinkSync("/proc/self", join(directory, link));
    writeFileSync(join(bindir, "initdb"), '#!/bin/sh\necho "$*" > "$0.out"\n', { mode: 0o755 });
    await syncDataDirectory({ bindir }, directory);
    assert.equal(readFileSync(join(bindir, "initdb.out"), "utf8"), `--sync-only -D ${directory}\n`);
  });
}
