// The restore_command of a private recovery, with programs that only note how they were called.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { test } from "node:test";
import { installFetchScript, workDirectory } from "../../../../src/features/backups/tasks/fetch-script.js";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";

test("a recent segment that recovery reads again is fetched alone, even if it has read later ones since", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-fetch-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const programs = {
    pgbackrest: 'echo "$*" >called; for file; do :; done; echo segment >"$file"',
    pg_waldump: "",
    pg_controldata: "echo 'wal_level setting: replica'",
  };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(directory, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  process.env.PATH = `${directory}${delimiter}${process.env.PATH}`;
  const repository = { configFile: join(directory, "pgbackrest.conf") };
  writeFileSync(repository.configFile, "[main]\n");
  installFetchScript(repository, directory, directory, 1, 100);
  const isFetchedAlone = (segment: number) => {
    const args = [join(workDirectory, "fetch"), segmentName(1, BigInt(segment), 1n << 24n), "RECOVERYXLOG"];
    execFileSync("/bin/sh", args, { cwd: directory, stdio: "pipe" });
    return readFileSync(join(directory, "called"), "utf8").includes("--no-archive-async");
  };
  for (let segment = 1; segment <= 17; segment++) assert.equal(isFetchedAlone(segment), false);
  assert.deepEqual([2, 17, 1, 18].map(isFetchedAlone), [true, true, false, false]);
});
