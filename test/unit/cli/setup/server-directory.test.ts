import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { createServerDirectory } from "../../../../src/cli/setup/server-directory.js";

const skip = process.getuid?.() !== 0 && "NOT TESTED: this test must run as root";

test("a link in the server user's directory cannot make root give away another directory", { skip }, (t) => {
  const base = mkdtempSync(`${tmpdir()}/pg_replica-directory-`);
  t.after(() => rmSync(base, { recursive: true }));
  const create = (path: string) => createServerDirectory(`${base}/${path}`, 0o700, { uid: 4242, gid: 4242 });
  const owner = (path: string) => statSync(`${base}/${path}`).uid;
  create("home");
  mkdirSync(`${base}/other`);
  symlinkSync("../other", `${base}/home/data`);
  symlinkSync(`${base}/home/data`, `${base}/indirect`);
  for (const path of ["home/data", "home/data/below", "indirect"]) assert.throws(() => create(path), /another user's/);
  assert.deepEqual([owner("other"), readdirSync(`${base}/other`)], [0, []]);

  symlinkSync("other", `${base}/by-root`);
  create("by-root");
  create("home/data/15/main");
  assert.deepEqual([owner("other"), owner("other/15/main")], [4242, 4242]);
});
