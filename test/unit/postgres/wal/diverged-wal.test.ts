import "../../../support/features.js";
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { endianness, tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";
import { prepare } from "../../../../src/postgres/prepare/prepare.js";
import {
  checkDivergedWal,
  checkUnkeptWal,
  DivergedWal,
  type DivergedWalLimits,
  expiringCopies,
} from "../../../../src/postgres/wal/diverged-wal.js";

const size = 1 << 20;
const segment = (number: number) => segmentName(2, BigInt(number), BigInt(size));
const divergence = { token: "5.11", timeline: 2, fromLsn: "0/300128", mayExpire: true };

/** Segments 2 to 5 hold WAL, and 6 is a recycled file. */
function node(context: TestContext, limits: Partial<DivergedWalLimits> = {}) {
  const directory = mkdtempSync(join(tmpdir(), "pgr-diverged-"));
  context.after(() => rmSync(directory, { recursive: true }));
  const wal = join(directory, "pg_wal");
  mkdirSync(wal);
  for (const number of [2, 3, 4, 5, 6]) {
    const content = Buffer.alloc(size);
    content[`writeBigUInt64${endianness()}`](BigInt((number === 6 ? 1 : number) * size), 8);
    writeFileSync(join(wal, segment(number)), content, { mode: 0o640 });
  }
  writeFileSync(join(wal, "00000002.history"), "1\t0/100000\tfirst\n");
  const store = new DivergedWal(directory, { reserveBytes: 0, ...limits });
  const keep = async (token = divergence.token) => {
    const kept = await store.keep(wal, { ...divergence, token });
    assert.ok(kept);
    return kept;
  };
  return { directory, wal, store, keep };
}

test("the copy has the history and the written segments from the divergence on, and is private", async (context) => {
  const { path, isComplete } = await node(context).keep();
  assert.deepEqual([readdirSync(path), isComplete], [["00000002.history", ...[3, 4, 5].map(segment)], true]);
  const modes = [join(path, ".."), path, join(path, segment(3))].map((file) => statSync(file).mode & 0o777);
  assert.deepEqual(modes, [0o700, 0o700, 0o600]);
});

test("nothing is kept if the WAL ends before the divergence", async (context) => {
  const { wal, store } = node(context);
  assert.equal(await store.keep(wal, { ...divergence, fromLsn: "0/600000" }), null);
});

test("the size limit and the time limit keep the beginning", async (context) => {
  for (const limits of [{ maxBytes: 1.5 * size }, { copyMs: 0 }]) {
    const { path, isComplete } = await node(context, limits).keep();
    assert.deepEqual([readdirSync(path), isComplete], [["00000002.history", segment(3)], false]);
  }
});

test("an interrupted copy is replaced, and a finished one survives a repetition after the WAL has changed", async (context) => {
  const { wal, keep } = node(context);
  const { path } = await keep();
  rmSync(path, { recursive: true });
  mkdirSync(`${path}.tmp`);
  await keep();
  rmSync(join(wal, segment(3)));
  await keep();
  assert.deepEqual([existsSync(`${path}.tmp`), existsSync(join(path, segment(3)))], [false, true]);
});

test("WAL that may hold acknowledged commits is copied whole, and outlasts age, size and a full volume", async (context) => {
  const { directory, wal, store } = node(context, { maxBytes: size, copyMs: 0 });
  const { path = "", isComplete } = (await store.keep(wal, { ...divergence, mayExpire: false })) ?? {};
  assert.deepEqual([readdirSync(path).length, isComplete], [4, true]);
  utimesSync(path, 0, 0);
  const full = new DivergedWal(directory, { reserveBytes: Number.MAX_SAFE_INTEGER });
  assert.deepEqual([await full.prune(), await full.makeRoomOn(wal), expiringCopies(directory)], [[], [], []]);
  assert.equal((await store.keep(wal, divergence))?.path, path);
});

test("if such WAL does not fit, the copies that may expire give way, and no part of it passes for the whole", async (context) => {
  const { directory, wal, keep } = node(context);
  const { path } = await keep("4.7");
  const full = new DivergedWal(directory, { reserveBytes: 2 ** 52 });
  await assert.rejects(full.keep(wal, { ...divergence, mayExpire: false }), /needs \d+ MB more free space/);
  assert.deepEqual(readdirSync(join(path, "..")), []);
});

test("doctor reports a copy that has failed, until another process has repeated it", async (context) => {
  const { directory, wal, store } = node(context);
  const full = new DivergedWal(directory, { reserveBytes: 2 ** 52 });
  const findings = (token = divergence.token) => checkUnkeptWal(directory, token, "a");
  await assert.rejects(full.keep(wal, divergence), /too little free space/);
  assert.deepEqual(await findings(), []);
  await assert.rejects(full.keep(wal, { ...divergence, mayExpire: false }), /more free space/);
  const [finding] = await findings();
  assert.match(`${finding?.problem} ${finding?.fix}`, /needs \d+ MB more free space.*"pg_replica reinit a"/);
  assert.deepEqual(await findings("6.20"), []);
  await full.retry(wal, "6.20");
  await assert.rejects(full.retry(wal, divergence.token), /more free space/);
  await store.retry(wal, divergence.token);
  assert.deepEqual([await findings(), (await checkDivergedWal(directory)).length], [[], 1]);
});

test("a rejoin under a later token needs no room for a second copy, unless the WAL differs", async (context) => {
  const { directory, wal, store } = node(context);
  const first = await store.keep(wal, { ...divergence, mayExpire: false });
  const full = new DivergedWal(directory, { reserveBytes: 2 ** 52 });
  const again = () => full.keep(wal, { ...divergence, token: "6.20", mayExpire: false });
  assert.deepEqual(await again(), first);
  writeFileSync(join(wal, segment(5)), readFileSync(join(wal, segment(5))).fill(1, size - 1));
  await assert.rejects(again(), /more free space/);
});

test("an unfinished copy is removed once it is abandoned, but not while it grows", async (context) => {
  const { wal, store } = node(context, { maxBytes: size });
  const { path = "" } = (await store.keep(wal, { ...divergence, mayExpire: false })) ?? {};
  renameSync(path, `${path}.tmp`);
  assert.deepEqual(await store.prune(), []);
  utimesSync(`${path}.tmp`, 0, Date.now() / 1000 - 3600);
  assert.deepEqual(await store.prune(), [`${path}.tmp`]);
});

test("doctor warns of such WAL until the command that it gives has run", async (context) => {
  const { directory, wal, store, keep } = node(context);
  await keep("4.7");
  assert.deepEqual(await checkDivergedWal(directory), []);
  const lasting = { ...divergence, mayExpire: false };
  await Promise.all([store.keep(wal, lasting), store.keep(wal, lasting)]);
  const [finding, ...others] = await checkDivergedWal(directory);
  assert.deepEqual([finding?.check, others], ["loss", []]);
  execSync(/mv '.*/.exec(finding?.fix ?? "")?.[0] ?? "false", { cwd: directory });
  assert.deepEqual([await checkDivergedWal(directory), expiringCopies(directory).length], [[], 1]);
});

test("a new copy displaces the oldest at the size limit, and copies expire", async (context) => {
  const { store, keep } = node(context, { maxBytes: 6 * size });
  const age = (path: string, days: number) => utimesSync(path, 0, Date.now() / 1000 - days * 86_400);
  const [first, second] = [await keep("5.11"), await keep("6.20")];
  age(first.path, 1);
  const third = await keep("7.30");
  assert.deepEqual(
    [first, second, third].map(({ path }) => existsSync(path)),
    [false, true, true],
  );
  age(second.path, 7.1);
  age(third.path, 6.9);
  assert.deepEqual(await store.prune(), [second.path]);
});

test("a nearly full volume gets no copy and loses those that it has", async (context) => {
  const { directory, wal, keep } = node(context);
  const { path } = await keep();
  const full = new DivergedWal(directory, { reserveBytes: Number.MAX_SAFE_INTEGER });
  await assert.rejects(full.keep(wal, { ...divergence, token: "6.20" }), /too little free space/);
  assert.deepEqual(await full.prune(), [path]);
});

test("copies outlast a shortage of space until other WAL has had time to go", async (context) => {
  const { directory, keep } = node(context);
  const { path } = await keep();
  let nowMs = 0;
  context.mock.method(performance, "now", () => nowMs);
  const full = new DivergedWal(directory, { reserveBytes: Number.MAX_SAFE_INTEGER, timeoutMs: 6000 });
  for (nowMs of [0, 5999]) assert.deepEqual(await full.prune(), []);
  nowMs = 6000;
  assert.deepEqual(await full.prune(), [path]);
});

test("a rejoin that runs out of space deletes the copies on its volume that may expire", async (context) => {
  const { wal, store, keep } = node(context);
  const { path } = await keep();
  assert.deepEqual([await store.prune(), await store.makeRoomOn(wal)], [[], [path]]);
});

test("prepare applies the limits too, because the agent does not run while the server cannot start", async (context) => {
  const { directory, keep } = node(context);
  const [old, recent] = [await keep("5.11"), await keep("6.20")];
  utimesSync(old.path, 0, 0);
  const run = prepare({ pgdata: directory, stateDir: directory, bindir: "/nonexistent", log: () => undefined });
  await assert.rejects(run, { code: "PREPARE_NOT_A_DATA_DIRECTORY" });
  assert.deepEqual([existsSync(old.path), existsSync(recent.path)], [false, true]);
});
