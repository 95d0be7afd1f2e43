import assert from "node:assert/strict";
import { test } from "node:test";
import { usableBytes } from "../../../../src/postgres/volumes/wal-volume.js";

test("a volume without inodes has no room, unless its file system does not count them", () => {
  const volume = { bavail: 1000, frsize: 4096 };
  assert.equal(usableBytes({ ...volume, files: 5000, ffree: 2000 }), 4_096_000);
  assert.equal(usableBytes({ ...volume, files: 5000, ffree: 3 }), 0);
  assert.equal(usableBytes({ ...volume, files: 0, ffree: 0 }), 4_096_000);
});

test("free space is counted in the file system's blocks, not in its preferred transfers", () => {
  const virtiofs = { bavail: 1000, frsize: 4096, bsize: 2 ** 20, files: 0, ffree: 0 };
  assert.equal(usableBytes(virtiofs), 4_096_000);
});
