import assert from "node:assert/strict";
import fs, { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { endianness, tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { formatLsn } from "../../../../src/control/values/lsn.js";
import type { ServerAccess } from "../../../../src/postgres/access/types.js";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";
import { createStandbyWal } from "../../../../src/postgres/retention/standby-wal.js";
import { makeRoomToStart } from "../../../../src/postgres/wal/room-to-start.js";
import { removeWal, segmentFiles } from "../../../../src/postgres/wal/wal-removal.js";
import { crc32c } from "../../../../src/storage/crc32c.js";

const segmentBytes = 16 * 2 ** 20;
const nameOf = (segment: number, timeline = 1) => segmentName(timeline, BigInt(segment), BigInt(segmentBytes));
const inSegment = (segment: number) => BigInt(segment * segmentBytes + 40);
const lsnIn = (segment: number) => formatLsn(inSegment(segment));
const [inArchiveRecovery, inProduction] = [5, 6];

/** A stopped standby with the segments 1 to 30, whose last restartpoint is in segment 20. */
class DataDirectory {
  readonly pgdata = mkdtempSync(join(tmpdir(), "pgr-removal-"));
  readonly logged: string[] = [];

  constructor(readonly context: TestContext) {
    context.after(() => rmSync(this.pgdata, { recursive: true }));
    for (const path of ["pg_wal/archive_status", "global", "pg_replslot"])
      mkdirSync(join(this.pgdata, path), { recursive: true });
    for (let segment = 1; segment <= 30; segment++) this.write(`pg_wal/${nameOf(segment)}`);
    this.writeControlFile(inArchiveRecovery);
  }

  write(path: string, content: string | Buffer = ""): void {
    writeFileSync(join(this.pgdata, path), content);
  }

  writeControlFile(state: number): void {
    const bytes = Buffer.alloc(296);
    const int32 = (value: number, offset: number) => bytes[`writeUInt32${endianness()}`](value, offset);
    int32(1300, 8);
    int32(state, 16);
    bytes[`writeBigUInt64${endianness()}`](inSegment(20), 40);
    bytes[`writeDouble${endianness()}`](1234567, 208);
    int32(segmentBytes, 228);
    int32(crc32c(bytes.subarray(0, 288)), 288);
    this.write("global/pg_control", bytes);
  }

  addSlot(name: string, segment: number, { version = 5, invalidated = 0, synced = 0 } = {}): void {
    const bytes = Buffer.alloc(200);
    const int32 = (value: number, offset: number) => bytes[`writeUInt32${endianness()}`](value, offset);
    int32(0x1051ca1, 0);
    int32(version, 8);
    bytes.write(name, 16);
    bytes[`writeBigUInt64${endianness()}`](inSegment(segment), 96);
    int32(invalidated, 104);
    bytes[193] = synced;
    mkdirSync(join(this.pgdata, "pg_replslot", name));
    this.write(`pg_replslot/${name}/state`, bytes);
  }

  list(path: string): string[] {
    return readdirSync(join(this.pgdata, path));
  }

  async oldest(): Promise<string | undefined> {
    return (await segmentFiles(this.pgdata, segmentBytes))[0]?.name;
  }

  async start(freeBytes = 0): Promise<void> {
    const { pgdata } = this;
    const statfs = async () => ({ bavail: freeBytes, frsize: 1, files: 0, ffree: 0 });
    const { mock } = this.context.mock.method(fs.promises, "statfs", statfs);
    syncBuiltinESMExports();
    await makeRoomToStart({ pgdata, stateDir: pgdata, log: (_level, text) => void this.logged.push(text) });
    mock.restore();
    syncBuiltinESMExports();
  }
}

test("removal takes whole segments of every timeline with their status files, and no history file", async (context) => {
  const data = new DataDirectory(context);
  for (const name of [nameOf(2, 2), "00000002.history"]) data.write(`pg_wal/${name}`);
  for (const name of [`${nameOf(1)}.done`, `${nameOf(2)}.ready`, `${nameOf(3)}.done`])
    data.write(`pg_wal/archive_status/${name}`);
  assert.equal(await removeWal(data.pgdata, { segmentBytes, beforeLsn: lsnIn(3), keepsUnarchived: false }), 3);
  assert.deepEqual([await data.oldest(), data.list("pg_wal/archive_status")], [nameOf(3), [`${nameOf(3)}.done`]]);
  assert(data.list("pg_wal").includes("00000002.history"));
});

for (const [what, needs, oldest] of [
  ["its last restartpoint", {}, 20],
  ["wal_keep_size", { keep_bytes: String(15 * segmentBytes) }, 15],
  ["a wal_keep_size that exceeds all WAL", { keep_bytes: String(99 * segmentBytes) }, 1],
  ["a slot", { slots: [{ name: "backup", restartLsn: lsnIn(7), isPendingSlotCopy: false }] }, 7],
  ["the WAL summarizer", { is_summarizing: true }, 5],
  ["its own archiver", { archives_always: true }, 9],
] as const) {
  test(`a running standby keeps the WAL for ${what}`, async (context) => {
    const data = new DataDirectory(context);
    data.write(`pg_wal/archive_status/${nameOf(9)}.ready`);
    const row = { replay_lsn: lsnIn(30), redo_lsn: lsnIn(20), keep_bytes: "0", slots: [], lsn: lsnIn(5), ...needs };
    const access = { sql: { query: async () => [row] } } as unknown as ServerAccess;
    await createStandbyWal(access, data.pgdata).remove({ segmentBytes, beforeLsn: lsnIn(25), keepsUnarchived: false });
    assert.equal(await data.oldest(), nameOf(oldest));
  });
}

test("a full standby starts with 160 MB less WAL, and without the copies that needed it", async (context) => {
  const data = new DataDirectory(context);
  for (const name of ["old", "pg_replica_wal", "pg_replica_2_1_5"]) data.addSlot(name, 1);
  data.addSlot("synced", 2, { synced: 1 });
  data.addSlot("invalidated", 2, { invalidated: 2 });
  data.addSlot("recent", 11);
  data.write("slots.carried", "invalidated copy\nold copy\nrecent copy\n");
  await data.start();
  assert.equal(await data.oldest(), nameOf(11));
  assert.deepEqual(data.list("pg_replslot"), ["invalidated", "pg_replica_2_1_5", "pg_replica_wal", "recent"]);
  assert.match(data.logged.join("\n"), /gave up the copy of replication slot "old"/);
});

for (const [what, change, oldest] of [
  ["a user's slot", (data) => data.addSlot("own", 4), 4],
  [
    "a former primary's original",
    (data) => {
      data.addSlot("cdc", 4);
      data.write("slots.carried", "cdc original\n");
    },
    4,
  ],
  ["a segment that is not archived", (data) => data.write(`pg_wal/archive_status/${nameOf(4)}.deferred`), 4],
  ["a slot in an unknown format", (data) => data.addSlot("future", 15, { version: 6 }), 1],
  ["a backup label", (data) => data.write("backup_label"), 1],
  ["a crashed primary", (data) => data.writeControlFile(inProduction), 1],
] satisfies Array<[string, (data: DataDirectory) => void, number]>) {
  test(`a start on a full volume keeps the WAL for ${what}`, async (context) => {
    const data = new DataDirectory(context);
    change(data);
    const slots = data.list("pg_replslot");
    await data.start();
    assert.deepEqual([await data.oldest(), data.list("pg_replslot")], [nameOf(oldest), slots]);
  });
}

test("a start on a full volume keeps the WAL since the last restartpoint", async (context) => {
  const data = new DataDirectory(context);
  for (const _start of [1, 2, 3]) await data.start();
  assert.equal(await data.oldest(), nameOf(20));
});

test("a start with room for a segment removes nothing", async (context) => {
  const data = new DataDirectory(context);
  await data.start(segmentBytes);
  assert.deepEqual([await data.oldest(), data.logged], [nameOf(1), []]);
});
