import assert from "node:assert/strict";
import { existsSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { crashImages, FaultyDiskFiles } from "../../../simulation/world/disk/faulty-disk-files.js";
import { requireUnusedState } from "../../../src/cli/node/new-clone.js";
import type { NodeFlags } from "../../../src/cli/node/node-options.js";
import {
  formatStateDir,
  lockStateDir,
  migrateLocked,
  migrateNode,
  openRaftStorage,
  statePaths,
} from "../../../src/storage/index.js";
import { formatLifecycle, parseLifecycle } from "../../../src/storage/lifecycle-file.js";
import { planChanges } from "../../../src/storage/migration/changes.js";
import { journalIn, layout, order, restart } from "../lifecycle/fixtures.js";
import { temporaryDir } from "./helpers.js";

const node = { stateDir: "/state", pgdata: "/data", configFile: "/etc/postgresql.conf" };
const rejoin = '{"format":1,"phase":"rebuild","from":null,"recovered":false}';
const swap = JSON.stringify({ phase: "retire", layout });
const common = {
  "/state/raft-log": "log",
  "/state/.raft-log.tmp": "partial",
  "/state/snapshot": "snapshot",
  "/state/upstream.json": "upstream",
  "/state/before-force-quorum/raft-log": "former log",
  "/state/before-force-quorum/pgbackrest.conf": "repository",
  "/state/rejoin.agent": '{"nodeId":"a"}',
  "/state/rejoin.json": JSON.stringify(order),
  "/state/rejoin.layout": JSON.stringify(layout),
  "/state/rejoin.hold": "stop",
  "/state/rejoin.damaged": "a",
  "/state/rejoin.postponed": "2.5 copy-failed source-damaged\n",
  "/state/rejoin.given-up": JSON.stringify(order),
  "/state/restart.json": JSON.stringify(restart),
  "/state/last-start": "17",
  "/etc/pg_replica.cluster.state": "parameters",
};

async function migrated(files: ReadonlyMap<string, Buffer>) {
  const disk = new FaultyDiskFiles(new Map(files));
  await migrateLocked(node, disk);
  assert.deepEqual(await planChanges(node, disk), []);
  return { disk, texts: Object.fromEntries(disk.paths.map((path) => [path, String(disk.contents(path))])) };
}

for (const [kind, phase, own] of [
  ["rejoin", "rebuild", { "/state/rejoin.phase": rejoin }],
  ["clone", "copy", { "/state/clone.phase": "copy\n" }],
  ["swap", "move-out", { "/state/rejoin.phase": rejoin, "/data/pg_replica/pgsql_tmp.swap": swap }],
] as const) {
  test(`the migration of a node with an unfinished ${kind} has the same result after a power cut at any point`, async () => {
    const old = Object.entries<string>({ ...common, ...own }).map(([path, text]) => [path, Buffer.from(text)] as const);
    const { disk, texts } = await migrated(new Map(old));
    const { journal, ...rest } = parseLifecycle("", texts["/state/lifecycle"] ?? null);
    assert.deepEqual([journal?.kind, journal?.phase], [kind, phase]);
    const postponed = { token: "2.5", reasons: ["copy-failed", "source-damaged"] };
    const outcome = { ending: "given-up", token: "2.5", unfinished: null, hasRecloneFailed: true, damagedSource: "a" };
    assert.deepEqual(rest, { order, layout, hold: "stop", damagedSource: "a", postponed, outcome, restart });
    assert.equal(texts["/state/pgsql_tmp.keep/raft-log"], "log");
    assert.equal(Object.keys(texts).length, 9);
    for (let cut = 0; cut <= disk.operations.length; cut++) {
      for (const { files, what } of crashImages(disk, cut, new Random(1, 0)))
        assert.deepEqual((await migrated(files)).texts, texts, `cut after operation ${cut}, ${what}`);
    }
  });
}

test("a journal that a later release has advanced outlasts the older record beside it", async () => {
  for (const [journal, path, text] of [
    [{ format: 1, kind: "clone", phase: "move-in" }, "/state/clone.phase", "copy\n"],
    [{ format: 1, kind: "swap", phase: "move-in", layout }, "/data/pg_replica/pgsql_tmp.swap", swap],
  ] as const) {
    const files = new Map([
      [path, Buffer.from(text)],
      ["/state/rejoin.phase", Buffer.from(JSON.stringify(journal))],
    ]);
    assert.deepEqual((await migrated(files)).texts, { "/state/lifecycle": formatLifecycle({ journal }) });
  }
});

test("a damaged order or journal stops the migration by name, and a damaged restart note is dropped", async () => {
  for (const [name, text] of Object.entries({
    "rejoin.json": "{",
    "rejoin.phase": JSON.stringify(journalIn("no" as never)),
  }))
    await assert.rejects(
      migrated(new Map([[`/state/${name}`, Buffer.from(text)]])),
      new RegExp(`${name}: the file is damaged`),
    );
  assert.deepEqual((await migrated(new Map([["/state/restart.json", Buffer.from("{")]]))).texts, {});
});

test("a command leaves the agent of 0.10.0 running if no file of it matters for a start", async (t) => {
  const stateDir = await temporaryDir(t);
  const lock = await lockStateDir(stateDir, 0);
  t.after(() => lock.release());
  writeFileSync(join(stateDir, "restart.json"), "");
  writeFileSync(join(stateDir, "rejoin.postponed"), "2.5 unclean\n");
  await migrateNode({ stateDir });
  assert.equal(lock.wanted, false);
});

test("a command takes the lock only if there is something to convert, and waits for it", async (t) => {
  const stateDir = await temporaryDir(t);
  const lock = await lockStateDir(stateDir, 0);
  await migrateNode({ stateDir });
  assert.equal(lock.wanted, false);
  writeFileSync(join(stateDir, "raft-log"), "log");
  const migration = migrateNode({ stateDir });
  while (!lock.wanted) await new Promise(setImmediate);
  assert(existsSync(join(stateDir, "raft-log")));
  await lock.release();
  await migration;
  assert.deepEqual(readdirSync(stateDir, { recursive: true }), ["pgsql_tmp.keep", "pgsql_tmp.keep/raft-log"]);
});

test("a new node does not inherit an old Raft log that has lost its identity", async (t) => {
  const stateDir = await temporaryDir(t);
  const storage = await openRaftStorage(stateDir);
  await storage.persist({ hardState: { term: 7, vote: 2, commit: 0 }, entries: [], mustSync: true });
  await storage.close();
  renameSync(statePaths(stateDir).log, join(stateDir, "raft-log"));
  await requireUnusedState({ set: { "pg_replica.state_dir": stateDir } } as unknown as NodeFlags);
  const identity = { nodeName: "b", incarnation: "1a", clusterId: "", systemIdentifier: "73", raftId: 0 };
  await assert.rejects(formatStateDir(stateDir, { format: 1, ...identity }), /holds Raft state but no meta file/);
});
