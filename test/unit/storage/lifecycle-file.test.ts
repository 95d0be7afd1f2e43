import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { postponed, without } from "../../../src/lifecycle/record.js";
import { realDisk } from "../../../src/storage/disk.js";
import { loadLifecycle, readLifecycle, updateLifecycle } from "../../../src/storage/lifecycle-file.js";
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
