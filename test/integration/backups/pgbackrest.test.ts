// @postgres 15 18 19
// What pg_replica makes of pgBackRest's errors, warnings and silence.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Repository } from "../../../src/features/backups/adapters/config-file.js";
import { withRepository } from "../../../src/features/backups/tasks/archive-files.js";
import { readInfo } from "../../../src/features/backups/tasks/info.js";
import { pgbackrest, requireAnswer } from "../../../src/features/backups/tasks/pgbackrest.js";
import { account, runTool, temporaryDirectory } from "../../harness/installation.js";
import "../../support/pgbackrest.js";

// pgBackRest refuses root from 2.59 on.
if (account !== null) {
  process.setgid?.(account.gid);
  process.setuid?.(account.uid);
}

const directory = temporaryDirectory();
const pgdata = join(directory, "data");
const encrypted = (passphrase: string) => ({ "repo1-cipher-type": "aes-256-cbc", "repo1-cipher-pass": passphrase });

function open<T>(
  name: string,
  options: Record<string, string>,
  use: (repository: Repository) => Promise<T>,
): Promise<T> {
  const location = join(directory, name);
  return withRepository({ location, stanza: "main", options: { "repo1-path": location, ...options } }, pgdata, use);
}

before(async () => {
  await runTool("initdb", ["--no-sync", "-D", pgdata]);
  const create = (repository: Repository) => pgbackrest(repository, ["stanza-create", "--no-online"]);
  await open("plain", {}, create);
  await open("encrypted", encrypted("sesame"), create);
});
after(() => rmSync(directory, { recursive: true }));

test("a missing, wrong or needless passphrase is named as the cause", async () => {
  await assert.rejects(open("encrypted", {}, readInfo), /no passphrase was given/);
  await assert.rejects(open("plain", encrypted("sesame"), readInfo), /it is not encrypted/);
  // Each one decrypts to other random bytes.
  for (let attempt = 0; attempt < 20; attempt++)
    await assert.rejects(open("encrypted", encrypted(`sesame${attempt}`), readInfo), /the passphrase is wrong/);
});

test("an inherited variable does not override the repository's settings", async (t) => {
  process.env.PGBACKREST_REPO1_PATH = join(directory, "elsewhere");
  t.after(() => delete process.env.PGBACKREST_REPO1_PATH);
  assert.equal((await open("plain", {}, readInfo)).length, 1);
});

test("warnings reach the caller, with and without progress reports", async () => {
  for (const onPercent of [undefined, () => {}]) {
    const warnings: string[] = [];
    const run = { onPercent, onWarning: (warning: string) => warnings.push(warning) };
    await open("plain", {}, (repository) => pgbackrest(repository, ["expire"], run));
    assert.match(warnings.join(), /may run out of space/);
  }
});

test("an empty repository and an encrypted one answer, and the error for a silent one names the file", async () => {
  mkdirSync(join(directory, "silent/backup/main"), { recursive: true });
  await open("silent", {}, requireAnswer);
  await open("encrypted", encrypted("sesame"), requireAnswer);
  // Opening a named pipe blocks until it has a writer.
  execFileSync("mkfifo", [join(directory, "silent/backup/main/backup.info")]);
  const asked = open("silent", {}, (repository) => requireAnswer(repository, 1000));
  await assert.rejects(asked, /silent has not answered for 1 s .*backup\.info/);
});
