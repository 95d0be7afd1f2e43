import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { endianness, tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { formatLsn } from "../../../../src/control/values/lsn.js";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";
import { endsInsideRecord, WalDamage } from "../../../../src/postgres/wal/damaged-wal.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica_damage_"));
after(() => rmSync(directory, { recursive: true }));

const page = 8192;
const segment = 4 * page;
let timeline = 0;

/** @param numbers the 32-bit numbers in the first two segments, by position; null for no files */
function isTorn(from: number, to: number, numbers: Record<number, number> | null): Promise<boolean> {
  timeline += 1;
  const bytes = Buffer.alloc(2 * segment);
  for (const [at, value] of Object.entries(numbers ?? {})) bytes[`writeUInt32${endianness()}`](value, Number(at));
  for (const number of numbers === null ? [] : [0, 1]) {
    const name = segmentName(timeline, BigInt(number), BigInt(segment));
    writeFileSync(join(directory, name), bytes.subarray(number * segment, (number + 1) * segment));
  }
  const wal = { directory, timeline, walPageBytes: page, walSegmentBytes: segment };
  return endsInsideRecord(wal, formatLsn(BigInt(from)), formatLsn(BigInt(to)));
}

test("WAL ends inside a record only if the record is longer than what has arrived", async () => {
  assert.equal(await isTorn(8000, page, { 8000: 193 }), true);
  assert.equal(await isTorn(8000, page, { 8000: 192 }), false);
  assert.equal(await isTorn(8000, 3 * page, { 8000: 100 }), false);
});

test("page headers do not count towards a record's length", async () => {
  const before = page - 24;
  // Sets XLP_FIRST_IS_CONTRECORD in either byte order.
  const continued = { [segment]: 0x0001_0001 };
  const rest = (left: number) => ({ ...continued, [3 * page + 24]: before + left, [segment + 16]: left });
  assert.equal(await isTorn(3 * page, segment + page, rest(page - 40 + 1)), true);
  assert.equal(await isTorn(3 * page, segment + page, rest(page - 40)), false);
  assert.equal(await isTorn(segment, segment + 40, {}), true);
});

test("a zeroed record, a length that the next pages contradict and a missing file are damage", async () => {
  assert.equal(await isTorn(8000, page, {}), false);
  assert.equal(await isTorn(8000, 3 * page, { 8000: 0x58585858 }), false);
  assert.equal(await isTorn(8000, page, null), false);
});

test("damaged WAL counts as confirmed until it has been received again, or the timeline changes", async () => {
  const status = { timeline: 2, replayLsn: "0/200", receiveLsn: "0/900" };
  const asked: string[] = [];
  const askWorker = async <T>(...words: string[]) => asked.push(...words) as T;
  const damage = new WalDamage({ status: async () => status, askWorker }, directory);
  await damage.refetch("0/900");
  status.receiveLsn = "0/0";
  assert.deepEqual([asked, await damage.damagedUpTo()], [["refetch-wal"], "0/900"]);
  assert.equal(damage.awaitedLsn({ ...status, replayLsn: "0/800", receiveLsn: "0/800" }), "0/900");
  for (const change of [{ receiveLsn: "0/900" }, { replayLsn: "0/900" }, { timeline: 3 }])
    assert.equal(damage.awaitedLsn({ ...status, ...change }), null);
});
