// The restore_command of a private recovery, with programs that only note how they were called.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { type TestContext, test } from "node:test";
import { installFetchScript, workDirectory } from "../../../../src/features/backups/tasks/fetch-script.js";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";

/** Returns a function that fetches a segment, and returns the arguments that pgBackRest got. */
function install(t: TestContext): (timeline: number, segment: number) => string {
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
  return (timeline, segment) => {
    const args = [join(workDirectory, "fetch"), segmentName(timeline, BigInt(segment), 1n << 24n), "RECOVERYXLOG"];
    execFileSync("/bin/sh", args, { cwd: directory, stdio: "pipe" });
    return readFileSync(join(directory, "called"), "utf8");
  };
}

test("after a timeline switch, WAL is fetched ahead under another lock, and the old timeline's spool is emptied", (t) => {
  const fetch = install(t);
  const placesOf = (args: string) => ["lock", "spool"].map((kind) => args.match(`--${kind}-path=(\\S+)`)?.[1]);
  const [lock, spool] = placesOf(fetch(1, 1));
  const queue = join(spool ?? assert.fail(), "archive/main/in");
  mkdirSync(queue, { recursive: true });
  writeFileSync(join(queue, "ahead"), "");
  assert.deepEqual(placesOf(fetch(1, 2)), [lock, spool]);
  assert.ok(existsSync(join(queue, "ahead")));
  const [nextLock, nextSpool] = placesOf(fetch(2, 3));
  assert.ok(nextLock && nextLock !== lock && nextSpool && nextSpool !== spool);
  assert.ok(!existsSync(join(queue, "ahead")));
});

test("a recent segment that recovery reads again is fetched alone, even if it has read later ones since", (t) => {
  const fetch = install(t);
  const isFetchedAlone = (segment: number) => fetch(1, segment).includes("--no-archive-async");
  for (let segment = 1; segment <= 17; segment++) assert.equal(isFetchedAlone(segment), false);
  assert.deepEqual([2, 17, 1, 18].map(isFetchedAlone), [true, true, false, false]);
});
