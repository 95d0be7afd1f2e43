import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";

const { version } = JSON.parse(readFileSync("package.json", "utf8"));
/** As long as the real version, so that V8 cannot tell the two programs apart. */
const otherVersion = version.replace(/\d/g, "9");

function node(...args: string[]) {
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  return { status, stdout: stdout.trim(), stderr };
}

function install(context: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), "pgr-launcher-"));
  context.after(() => rmSync(directory, { recursive: true }));
  const path = (name: string) => join(directory, name);
  for (const name of ["launcher.cjs", "pg_replica.mjs"]) copyFileSync(join("dist", name), path(name));
  const run = (...args: string[]) => node(path("launcher.cjs"), ...args);
  const edit = (name: string, change: (text: string) => string) =>
    writeFileSync(path(name), change(readFileSync(path(name), "latin1")), "latin1");
  assert.deepEqual(run("--write-code-cache"), { status: 0, stdout: "", stderr: "" });
  edit("pg_replica.mjs", (text) => text.replaceAll(`"${version}"`, `"${otherVersion}"`));
  return { path, run, edit };
}

const asOtherBuild = (text: string) => text.replace(/(?<=^\/\/ build )\w+/m, (digest) => "0".repeat(digest.length));
const printed = (stdout: string) => ({ status: 0, stdout, stderr: "" });

test("the launcher runs the code in the cache, which all users can read", (context) => {
  const { path, run } = install(context);
  assert.deepEqual(run("--version"), printed(version));
  assert.equal(statSync(path("launcher.cache")).mode & 0o777, 0o644);
  assert.equal(run("no-such-command").status, 2);
});

test("the launcher ignores the cache of another build", (context) => {
  const { run, edit } = install(context);
  for (const name of ["launcher.cjs", "pg_replica.mjs"]) edit(name, asOtherBuild);
  assert.deepEqual(run("--version"), printed(otherVersion));
});

test("the launcher ignores the cache of another release of Node.js", (context) => {
  const { path } = install(context);
  writeFileSync(path("patched.cjs"), 'Object.defineProperty(process, "version", { value: "v26.0.1" });');
  assert.deepEqual(node("--require", path("patched.cjs"), path("launcher.cjs"), "--version"), printed(otherVersion));
});

test("every program refuses an old Node.js before it does anything else", (context) => {
  const { path } = install(context);
  writeFileSync(path("old.cjs"), 'Object.defineProperty(process.versions, "node", { value: "26.0.9" });');
  for (const program of ["launcher.cjs", "pg_replica.mjs", "agent/agent.cjs", "agent/tasks.cjs"]) {
    const { status, stdout, stderr } = node("--require", path("old.cjs"), join("dist", program), "--version");
    assert.deepEqual([status, stdout], [1, ""], program);
    assert.match(stderr, /^error: .* is Node\.js 26\.0\.9, which is too old.*\nhint: Install Node\.js 26\.1 or later/);
  }
});

test("the launcher runs a program of another build as a module", (context) => {
  const { run, edit } = install(context);
  edit("pg_replica.mjs", asOtherBuild);
  assert.deepEqual(run("--version"), printed(otherVersion));
});

test("the launcher works with a cache that is damaged, truncated or missing", (context) => {
  const { path, run, edit } = install(context);
  edit("launcher.cache", (text) => `${text.slice(0, 5000)}${"x".repeat(4096)}${text.slice(5000 + 4096)}`);
  assert.deepEqual(run("--version"), printed(otherVersion));
  edit("launcher.cache", (text) => text.slice(0, 1000));
  assert.deepEqual(run("--version"), printed(otherVersion));
  rmSync(path("launcher.cache"));
  assert.deepEqual(run("--version"), printed(otherVersion));
});
