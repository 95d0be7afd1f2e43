import assert from "node:assert/strict";
import { test } from "node:test";
import { usableBytes } from "../../../../src/postgres/volumes/wal-volume.js";

test("a volume without inodes has no room, unless its file system does not count them", () => {
  const volume = { bavail: 1000, bsize: 4096 };
  assert.equal(usableBytes({ ...volume, files: 5000, ffree: 2000 }), 4_096_000);
  assert.equal(usableBytes({ ...volume, files: 5000, ffree: 3 }), 0);
  assert.equal(usableBytes({ ...volume, files: 0, ffree: 0 }), 4_096_000);
});
