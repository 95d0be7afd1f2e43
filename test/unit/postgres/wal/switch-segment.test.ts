import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { segmentName, timelineName, timelineOf } from "../../../../src/postgres/formats/wal-chain.js";
import { complete, forkSegments } from "../../../../src/postgres/wal/switch-segment.js";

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

test("a segment that was received in part is completed up to the switch point, and not beyond", () => {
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

test("a bit that has flipped in the parent's file does not replace a zero that was received", () => {
  const sound = Buffer.from(whole).fill(0, 10_000, 10_008);
  const parent = Buffer.from(sound).fill(1, 10_004, 10_005);
  assert.equal(completed(parent, sound), null);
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

test("every switch point is found in histories that continue or replace each other, and among a thousand", () => {
  const segment = (timeline: number) => segmentName(timeline, 0n, 1n << 24n);
  const upTo = (timeline: number) =>
    Array.from({ length: timeline - 1 }, (_, at) => `${at + 1}\t0/${at + 1}\tx\n`).join("\n");
  const histories = new Map([999, 1000, 1002].map((timeline) => [timeline, upTo(Math.min(timeline, 1000))]));
  histories.set(1001, `${upTo(998)}\n998\t0/A00\tx\n`);
  const names = [...histories.keys()].map((timeline) => `${timelineName(timeline)}.history`);
  const files = [...names, ...[997, 998, ...histories.keys()].map(segment)];
  const found = forkSegments(files, 1n << 24n, (name) => histories.get(timelineOf(name)) ?? "");
  assert.deepEqual(
    found.map(({ source, target }) => `${timelineOf(source)} ${timelineOf(target)}`),
    ["997 998", "998 999", "999 1000", "998 1001", "999 1002"],
  );
});
