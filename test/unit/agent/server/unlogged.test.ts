import assert from "node:assert/strict";
import { test } from "node:test";
import { surveyUnlogged, type UnloggedSources, unloggedLoss } from "../../../../src/agent/server/unlogged.js";
import type { UnloggedFile } from "../../../../src/postgres/server/unlogged.js";

function file(databaseOid: number, number: number, bytes: number): UnloggedFile {
  return { path: `base/${databaseOid}/${number}`, databaseOid, bytes, looksUnused: false };
}

async function warning(files: UnloggedFile[], describeUnlogged: UnloggedSources["server"]["describeUnlogged"]) {
  const postmaster = { unloggedFiles: async () => files };
  return unloggedLoss("a", await surveyUnlogged({ postmaster, server: { describeUnlogged } }));
}

test("the warning names the largest unlogged tables, and only as many databases are opened as that needs", async () => {
  const opened: number[] = [];
  const files = [0, 1, 2, 3, 4, 5, 6, 7].map((oid) => file(oid, 1, oid * 8192));
  const text = await warning(files, async (oid, paths) => {
    opened.push(oid);
    return paths.map((path) => ({ path, name: `t${oid}`, isOwnedSequence: false }));
  });
  assert.match(text ?? "", /hold 224 kB of data, which is lost in a switchover: t5, t4, t3, t2, t1 and others$/);
  assert.deepEqual(opened, [1, 2, 3, 4, 5]);
});

test("the sequence of an empty table is not data, unless the catalogs cannot be read", async () => {
  const files = [file(5, 1, 0), file(5, 2, 8192)];
  assert.equal(await warning(files, async () => [{ path: "base/5/2", name: "ids", isOwnedSequence: true }]), null);
  const text = await warning(files, () => Promise.reject(new Error("lock timeout")));
  assert.match(text ?? "", /hold 8 kB of data.*: file "base\/5\/2"$/);
});
