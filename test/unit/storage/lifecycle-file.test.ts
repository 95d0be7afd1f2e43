import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { promises, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { postponed, without } from "../../../src/lifecycle/record.js";
import { realDisk } from "../../../src/storage/disk.js";
import { loadLifecycle, readLifecycle, updateLifecycle } from "../../../src/storage/lifecycle-file.js";
import { lockBriefly } from "../../../src/storage/state-dir-lock.js";
import { journalIn, order, restart } from "../lifecycle/fixtures.js";
import { temporaryDir } from "./helpers.js";

test("the first line is the duty, and a node with nothing to remember has no file", async (t) => {
  const dir = await temporaryDir(t);
  await updateLifecycle(dir, () => ({ order }));
  assert.match(readFileSync(join(dir, "lifecycle"), "utf8"), /^rewind\n\{/);
  assert.deepEqual(readLifecycle(dir), { order });
  await updateLifecycle(dir, (record) => without(record, "order"));
  assert.deepEqual([readdirSync(dir), await loadLifecycle(dir)], [[], {}]);
});

test("changes that are made at the same time all last", async (t) => {
  const dir = await temporaryDir(t);
  const changes = [{ order }, { journal: journalIn("ready") }, { hold: "stop" }, { restart }];
  await Promise.all(changes.map((fields) => updateLifecycle(dir, (record) => ({ ...record, ...fields }))));
  assert.deepEqual(readLifecycle(dir), Object.assign({}, ...changes));
});

test("a frozen writer is named, and killing it lets the next change through", async (t) => {
  const dir = await temporaryDir(t);
  await updateLifecycle(dir, () => ({ order }));
  const script = `const { updateLifecycle } = await import("${import.meta.resolve("../../../src/storage/lifecycle-file.js")}");
    await updateLifecycle(process.argv[1], () => (console.log("locked"), process.kill(process.pid, "SIGSTOP"), {}));`;
  const writer = spawn(process.execPath, ["--input-type=module", "-e", script, dir]);
  t.after(() => writer.kill("SIGKILL"));
  await once(writer.stdout, "data");
  await assert.rejects(lockBriefly(dir, "lifecycle", 0), {
    code: "STORAGE_IN_USE",
    message: new RegExp(`lifecycle: process ${writer.pid} has not released its lock.*kill it`),
  });
  writer.kill("SIGKILL");
  assert.deepEqual(await updateLifecycle(dir, (record) => ({ ...record, restart })), { order, restart });
});

test("if the holder of the lock is hidden, the error says how root can find it", async (t) => {
  const dir = await temporaryDir(t);
  await using _lock = await lockBriefly(dir, "lifecycle");
  t.mock.method(promises, "readlink", () => Promise.reject(new Error("permission denied")));
  syncBuiltinESMExports();
  const error = await lockBriefly(dir, "lifecycle", 0).then(() => "", String);
  t.mock.restoreAll();
  syncBuiltinESMExports();
  const [, name] = /run as root: ss -xlp \| grep -F (\S+)\. /.exec(error) ?? assert.fail(error);
  assert(readFileSync("/proc/net/unix", "utf8").includes(` ${name}`));
});

test("on a full volume, a change takes the reserved space, and if that does not help it fails and changes nothing", async (t) => {
  const dir = await temporaryDir(t);
  writeFileSync(join(dir, "spare"), "");
  const { create } = realDisk;
  const hasSpare = () => readdirSync(dir).includes("spare");
  let isFull = hasSpare;
  t.mock.method(realDisk, "create", (path: string, mode: number) =>
    isFull() ? Promise.reject(Object.assign(new Error("no space"), { code: "ENOSPC" })) : create(path, mode),
  );
  await updateLifecycle(dir, () => ({ order }));
  assert(hasSpare(), "the space is reserved again");
  isFull = () => true;
  await assert.rejects(
    updateLifecycle(dir, (record) => postponed(record, "2.5", "unclean")),
    /Free space/,
  );
  assert.deepEqual(readLifecycle(dir), { order });
});

test("a damaged record is an error that names its file and the way out", async (t) => {
  const dir = await temporaryDir(t);
  const swap = '{"format":1,"record":{"journal":{"format":1,"kind":"swap","phase":"move-in"}}}';
  for (const text of ["", "run\n", "run\n{}", `swap\n${swap}`]) {
    writeFileSync(join(dir, "lifecycle"), text);
    assert.throws(() => readLifecycle(dir), /lifecycle: the file is damaged.*remove the file/);
  }
});
