import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import type pg from "pg";
import { replicationRoleSql } from "../../../../src/postgres/bootstrap/replication-role.js";
import { createLocalServer } from "../../../../src/postgres/local-server.js";
import { complete, forkSegments } from "../../../../src/postgres/wal/switch-segment.js";
import { place, readWritten } from "../../../../src/postgres/wal/switch-segment-fetch.js";
import { crc32c } from "../../../../src/storage/crc32c.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica_fork_"));
after(() => rmSync(directory, { recursive: true }));

const size = 3 << 20;
const fork = (2 << 20) + 4321;
const whole = Buffer.from(Uint8Array.from({ length: size }, (_, index) => 1 + (index % 251)));

/** @returns the file afterwards, or null when it was left alone */
function completed(parent: Buffer, child: Buffer, isInOrder = false): Buffer | null {
  const [source, target] = [join(directory, "parent"), join(directory, "child")];
  writeFileSync(source, parent);
  writeFileSync(target, child);
  const done = complete(source, target, fork, isInOrder);
  const content = readFileSync(target);
  if (!done) assert(content.equals(child), "it was left alone");
  return done ? content : null;
}

const firstPart = (bytes: number, length = size) =>
  Buffer.concat([whole.subarray(0, bytes), Buffer.alloc(length - bytes)]);

test("a segment that was received in part is completed up to the fork, and not beyond", () => {
  for (const isInOrder of [true, false]) {
    for (const bytes of [0, 1, 8192, 1 << 20, (1 << 20) + 1, fork - 8193, fork - 1]) {
      assert(completed(whole, firstPart(bytes), isInOrder)?.equals(firstPart(fork)), `${bytes} bytes received`);
    }
    const short = completed(whole, whole.subarray(0, 100), isInOrder);
    assert(short?.equals(whole.subarray(0, fork)), "of a file that ends early");
  }
});

test("after a power failure any part of what was received may be missing", () => {
  const gaps = firstPart(fork)
    .fill(0, 4096, 8192)
    .fill(0, 1 << 20, (1 << 20) + 512);
  assert(completed(whole, gaps)?.equals(firstPart(fork)), "up to the fork");
  const ahead = Buffer.from(whole).fill(0, 4096, 8192);
  assert(completed(whole, ahead)?.equals(whole), "and past it");
  const parent = Buffer.concat([whole.subarray(0, 1 << 20), whole.subarray(7, 7 + size - (1 << 20))]);
  assert(completed(parent, ahead)?.equals(whole), "the parent has less, and then what it held before");
});

test("a complete segment is unchanged", () => {
  for (const isInOrder of [true, false]) {
    assert.equal(completed(whole, firstPart(fork), isInOrder), null);
    assert.equal(completed(whole, whole, isInOrder), null);
    assert.equal(completed(firstPart(1 << 20), whole, isInOrder), null, "the parent has less");
  }
});

test("the first segment of a timeline is repaired although a sibling timeline is newer", () => {
  const history = "1\t0/10\tx\n2\t0/43\tx\n";
  const segment = (timeline: number) => `0000000${timeline}0000000000000000`;
  const files = ["00000003.history", "00000004.history", segment(3), segment(2), segment(1)];
  assert.deepEqual(
    forkSegments(files, 1n << 24n, () => history),
    [
      { source: segment(1), target: segment(2), length: 0x10 },
      { source: segment(2), target: segment(3), length: 0x43 },
    ],
  );
});

/** A primary, to a role that only replicates. */
function primaryWith(files: Readonly<Record<string, Buffer>>): pg.Client {
  const granted = replicationRoleSql({ name: "r", password: null, major: 15 }).join("; ");
  let isWritten = false;
  const query = async (sql: string, [path, start, length]: [string, number, number]) => {
    if (sql.includes("pg_current_wal_flush_lsn")) return { rows: [{ written: isWritten }] };
    if (sql.includes("pg_switch_wal()")) {
      assert.match(granted, /pg_switch_wal\(\)/);
      isWritten = true;
      return { rows: [] };
    }
    assert.match(sql, /pg_read_binary_file\(\$1, \$2, \$3, true\)/);
    assert.match(granted, /pg_read_binary_file\(text, bigint, bigint, boolean\)/);
    assert(isWritten && length <= 1 << 20, "in pieces, when it is written");
    const piece = files[path]?.subarray(start, start + length);
    return { rows: [{ text: piece?.toString("base64") ?? null }] };
  };
  return { query: (sql: string, values: [string, number, number] = ["", 0, 0]) => query(sql, values) } as never;
}

test("the replication role fetches a segment once the primary has finished writing it", async () => {
  const segment = { name: "k", next: "l", size, end: "0/3000000" };
  assert((await readWritten(primaryWith({ "pg_wal/k": whole }), segment))?.equals(whole));
  await assert.rejects(readWritten(primaryWith({ "pg_wal/k": whole.subarray(1) }), segment), /has only/);
  await assert.rejects(readWritten(primaryWith({ "pg_wal/l": whole }), segment), /only 0 bytes/);
  assert.equal(await readWritten(primaryWith({}), segment), null, "nor the next one: PostgreSQL gets nothing, either");
});

test("a fetched segment is archived only by its source, unless every node archives", async () => {
  const pgdata = mkdtempSync(join(directory, "data"));
  mkdirSync(join(pgdata, "pg_wal", "archive_status"), { recursive: true });
  for (const mode of ["on", "always"]) {
    writeFileSync(join(pgdata, "postgres"), `#!/bin/sh\necho ${mode}\n`, { mode: 0o755 });
    await place({ pgdata, bindir: pgdata }, mode, whole);
    assert(readFileSync(join(pgdata, "pg_wal", mode)).equals(whole));
  }
  assert.deepEqual(readdirSync(join(pgdata, "pg_wal", "archive_status")), ["on.done"]);
});

test("a standby does not follow without the switch segment, whether or not it accepts connections", async (t) => {
  const pgdata = mkdtempSync(join(directory, "data"));
  for (const name of ["global", "pg_wal"]) mkdirSync(join(pgdata, name));
  const segment = Buffer.alloc(1 << 20);
  const control = Buffer.alloc(8192);
  control.writeUInt32LE(1300, 8);
  control.writeDoubleLE(1234567, 208);
  control.writeUInt32LE(segment.length, 228);
  control.writeUInt32LE(crc32c(control.subarray(0, 288)), 288);
  writeFileSync(join(pgdata, "global", "pg_control"), control);
  // The place that its last page is for.
  segment.writeBigUInt64LE(BigInt(2 * segment.length - 8192), segment.length - 8192 + 8);
  writeFileSync(join(pgdata, "pg_wal", "000000010000000000000001"), segment);
  const server = createLocalServer({
    socketDirectory: pgdata,
    port: 1,
    dsn: "",
    markerKey: "",
    bindir: pgdata,
    pgdata,
    log: () => undefined,
    askReplay: () => assert.fail(),
  });
  t.after(() => server.close());
  const fork = { lsn: "0/180000", from: 1, to: 2 };
  const target = {
    token: { term: 1, index: 1 },
    dsn: `host=${pgdata}`,
    applicationName: "b",
    slotName: "b",
    forks: [fork],
  };
  const missing = { code: "NOT_POINTED", message: /^WAL segment 000000020000000000000001 is not available yet/ };
  await assert.rejects(server.follow(target), missing);
  await assert.rejects(server.followUnasked(target), missing);
});
