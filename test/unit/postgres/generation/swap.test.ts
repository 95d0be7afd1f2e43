import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import {
  retiredDirectory,
  stagedSpace,
  stagingDirectory,
  swapFile,
} from "../../../../src/postgres/directory/places.js";
import type { SwapOptions } from "../../../../src/postgres/generation/swap.js";
import { currentLayout, removeRemains, swapData } from "../../../../src/postgres/generation/swap.js";
import { differencesFile } from "../../../../src/storage/differences.js";
import { migrateNode } from "../../../../src/storage/index.js";
import { readLifecycle } from "../../../../src/storage/lifecycle-file.js";
import { addToLifecycle } from "../../../support/lifecycle.js";

const root = mkdtempSync(join(tmpdir(), "swap-"));
after(() => rmSync(root, { recursive: true }));

const files = ["base/5/1259", "global/pg_control", "pg_wal/000000010000000000000001", "pg_tblspc/9/PG_15_1/5/16384"];
const oldOnly = ["base/5/999", "pg_wal/000000010000000000000002", "pg_tblspc/9/PG_15_1/5/999"];

function write(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

function link(target: string, path: string): void {
  for (const directory of [target, dirname(path)]) mkdirSync(directory, { recursive: true });
  symlinkSync(target, path);
}

/** A node with a WAL volume and a tablespace, and with staged data. */
function stagedNode(): SwapOptions {
  const directory = mkdtempSync(join(root, "node-"));
  const pgdata = join(directory, "data");
  const space = join(directory, "space");
  link(join(directory, "wal"), join(pgdata, "pg_wal"));
  link(join(directory, "volume"), space);
  link(space, join(pgdata, "pg_tblspc/9"));
  for (const name of ["postgresql.conf", "postgresql.auto.conf", "pg_replica/meta"])
    write(join(pgdata, name), "# own\n");
  for (const name of [...files, ...oldOnly]) write(join(pgdata, name), "old");
  const staging = stagingDirectory(pgdata);
  link(stagedSpace(space), join(staging, "pg_tblspc/9"));
  for (const name of [...files, "postgresql.conf"]) write(join(staging, name), "new");
  for (const data of [pgdata, staging]) write(join(data, "PG_VERSION"), "15\n");
  return { pgdata, stateDir: join(pgdata, "pg_replica"), endLsn: "0/1" };
}

test("data without the committed checkpoint is not swapped in", async () => {
  const node = stagedNode();
  assert.equal(await swapData(node), false);
  assert.equal(readFileSync(join(node.pgdata, "global/pg_control"), "utf8"), "old");
});

const layoutOf = ({ pgdata, stateDir }: SwapOptions) => currentLayout(pgdata, stateDir);

function begin(node: SwapOptions): void {
  addToLifecycle(node.stateDir, { journal: { format: 1, kind: "swap", phase: "move-out", layout: layoutOf(node) } });
}

/** Leaves the files as release 0.4.0 does when it is killed after recording `phase`. */
async function beginAsReleased(node: SwapOptions, phase: string, killAt: string): Promise<void> {
  const layout = layoutOf(node);
  begin(node);
  await assert.rejects(
    swapData(node, (name) => assert.notEqual(name, killAt)),
    { code: "ERR_ASSERTION" },
  );
  rmSync(join(node.stateDir, "lifecycle"), { force: true });
  write(swapFile(node.pgdata), `${JSON.stringify({ phase, layout })}\n`);
  if (phase === "retire")
    write(join(node.stateDir, "rejoin.phase"), '{"format":1,"phase":"rebuild","from":null,"recovered":false}\n');
  await migrateNode(node);
}

test("a swap that is killed after any step never leaves a mixture that could start, and resumes", () =>
  killAtEachStep(begin));

for (const [phase, killAt] of Object.entries({ retire: "phase:move-out", "move-in": "phase:move-in", done: "done" })) {
  test(`a swap that release 0.4.0 left in phase "${phase}" is completed, despite another kill`, () =>
    killAtEachStep((node) => beginAsReleased(node, phase, killAt)));
}

test("a restore clears the record of differences, and an upgrade keeps it", async () => {
  for (const [major, isKept] of [
    [15, false],
    [16, true],
  ] as const) {
    const node = stagedNode();
    write(join(stagingDirectory(node.pgdata), "PG_VERSION"), `${major}\n`);
    write(differencesFile(node.stateDir), "");
    begin(node);
    await swapData(node);
    assert.equal(existsSync(differencesFile(node.stateDir)), isKept);
  }
});

test("a journal that has outlasted the staged data swaps nothing", async () => {
  const node = stagedNode();
  begin(node);
  rmSync(stagingDirectory(node.pgdata), { recursive: true });
  assert.equal(await swapData(node), false);
  assert.equal(readFileSync(join(node.pgdata, "global/pg_control"), "utf8"), "old");
  assert.deepEqual(readLifecycle(node.stateDir), {});
});

async function killAtEachStep(start: (node: SwapOptions) => void | Promise<void>): Promise<void> {
  for (let limit = 0, isKilled = true; isKilled; limit++) {
    const node = stagedNode();
    const { pgdata, stateDir } = node;
    const read = (name: string) => readFileSync(join(pgdata, name), "utf8");
    await start(node);
    let steps = 0;
    isKilled = false;
    await swapData(node, () => {
      isKilled = steps++ === limit;
      if (isKilled) throw new Error("killed");
    }).catch((error: unknown) => assert.ok(isKilled, String(error)));
    if (existsSync(join(pgdata, "PG_VERSION"))) assert.equal(new Set(files.map(read)).size, 1, `after ${limit} steps`);

    assert.equal(await swapData(node), true);
    assert.deepEqual(readLifecycle(stateDir), {});
    await removeRemains(pgdata);
    assert.deepEqual(files.map(read), ["new", "new", "new", "new"]);
    assert.deepEqual(
      [read("postgresql.conf"), read("pg_replica/meta"), read("standby.signal")],
      ["# own\n", "# own\n", ""],
    );
    const remains = [...oldOnly.map((name) => join(pgdata, name)), retiredDirectory(pgdata), stagingDirectory(pgdata)];
    assert.deepEqual(remains.filter(existsSync), []);
  }
}
