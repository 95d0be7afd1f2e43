// A re-clone does not wait for a repository that hangs.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { requireAnswer } from "../../../src/postgres/prepare/from-repository.js";
import { temporaryDirectory } from "../../harness/installation.js";

test("a repository is given up as a clone source if reading from it hangs", async (t) => {
  const directory = temporaryDirectory();
  t.after(() => rmSync(directory, { recursive: true }));
  const repository = { configFile: join(directory, "pgbackrest.conf") };
  writeFileSync(repository.configFile, `[global]\nrepo1-path=${directory}\n\n[main]\npg1-path=${directory}/data\n`);
  mkdirSync(join(directory, "backup", "main"), { recursive: true });
  await requireAnswer(repository);
  // Opening a named pipe blocks until it has a writer.
  execFileSync("mkfifo", [join(directory, "backup", "main", "backup.info")]);
  await assert.rejects(requireAnswer(repository, 1000), /has not answered for 1 s/);
});
