import assert from "node:assert/strict";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type TestContext, test } from "node:test";
import { removeData } from "../../../src/postgres/directory/strays.js";
import { emptyDirectory, removeTree, removeTreeSync } from "../../../src/storage/deletion.js";
import { removeFileSync } from "../../../src/storage/durable-file.js";

/** Creates `data` with the given files and modes, and a link from it to a directory that must survive. */
function tree(t: TestContext, files: Record<string, number>) {
  const root = mkdtempSync(join(tmpdir(), "pg_replica-deletion-"));
  t.after(() => removeTreeSync(root, "own"));
  for (const [name, mode] of Object.entries({ ...files, "../other/precious": 0o600 })) {
    const path = join(root, "data", name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, "", { mode });
  }
  symlinkSync(join(root, "other"), join(root, "data", "16384"));
  return { data: join(root, "data"), left: () => readdirSync(root, { recursive: true }).sort() };
}

const other = ["other", "other/precious"];

for (const remove of [removeTree, removeTreeSync, emptyDirectory, removeData]) {
  test(`${remove.name} follows no link, and accepts a missing path`, async (t) => {
    const { data, left } = tree(t, { "base/1/1259": 0o600 });
    await remove(join(data, "missing"), "own");
    await remove(data, "own");
    assert.deepEqual(left(), remove === emptyDirectory ? ["data", ...other] : other);
  });
}

for (const remove of [removeTree, removeTreeSync, removeData]) {
  test(`${remove.name} removes more files than it reads at a time, and of a link only the link`, async (t) => {
    const { data, left } = tree(t, Object.fromEntries(Array.from({ length: 1000 }, (_, n) => [`1/${n}`, 0o600])));
    await remove(join(data, "16384"), "own");
    await remove(join(data, "1"), "own");
    assert.deepEqual(left(), ["data", ...other]);
  });
}

for (const remove of [removeTree, removeTreeSync]) {
  test(`${remove.name} removes files and directories whose names are not UTF-8`, async (t) => {
    const { data, left } = tree(t, { "1/1259": 0o600 });
    const odd = (path: string) => Buffer.concat([Buffer.from(data), Buffer.from(path, "latin1")]);
    mkdirSync(odd("/\xff"));
    for (const path of ["/\xff/1259", "/1/\xfe"]) writeFileSync(odd(path), "");
    await remove(data, "own");
    assert.deepEqual(left(), other);
  });
}

for (const remove of [removeTree, removeTreeSync, emptyDirectory]) {
  test(`${remove.name} removes an empty directory that it may not read`, async (t) => {
    const { data, left } = tree(t, { "1259": 0o600 });
    mkdirSync(join(data, "lost+found"), { mode: 0 });
    for (const path of [data, dirname(data)]) chmodSync(path, 0o777);
    const isRoot = process.geteuid?.() === 0;
    if (isRoot) process.seteuid?.(65534);
    try {
      await remove(data, "own");
    } finally {
      if (isRoot) process.seteuid?.(0);
    }
    assert.deepEqual(left(), remove === emptyDirectory ? ["data", ...other] : other);
  });
}

test("the removal of a database spares stray files and a rejoin's scratch space, but not an extension's files", (t) => {
  const { data, left } = tree(t, {
    "1/1259": 0o400,
    "1/extension.dat": 0o600,
    "2/read-only.bak": 0o400,
    "lost+found/1259": 0o600,
    ".pg_replica-incoming/1259": 0o600,
  });
  removeData(data, "replicated");
  const spared = [
    ".pg_replica-incoming",
    ".pg_replica-incoming/1259",
    "2",
    "2/read-only.bak",
    "lost+found",
    "lost+found/1259",
  ];
  assert.deepEqual(left(), ["data", ...spared.map((name) => `data/${name}`), ...other]);
});

test("removeFileSync removes a file or a dangling link, accepts a missing one, and keeps the system's error code", (t) => {
  const { data, left } = tree(t, { "1259": 0o600 });
  symlinkSync("missing", join(data, "dangling"));
  for (const name of ["1259", "16384", "dangling", "missing"]) removeFileSync(join(data, name));
  assert.throws(() => removeFileSync(data), { code: "EISDIR" });
  assert.deepEqual(left(), ["data", ...other]);
});
