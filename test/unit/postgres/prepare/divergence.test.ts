import assert from "node:assert/strict";
import { test } from "node:test";
import { endOfLastRecord } from "../../../../src/postgres/formats/wal-page.js";
import { findDivergence } from "../../../../src/postgres/prepare/divergence.js";

const on = (timeline: number, ...forks: string[]) => ({ timeline, history: forks.join("\n") });

test("histories diverge where the first of them leaves their last common timeline", () => {
  assert.equal(findDivergence(on(1), on(3, "1 0/10", "2 0/20"), 1), 0x10n);
  assert.equal(findDivergence(on(2, "1 0/10"), on(3, "1 0/10", "2 0/20"), 2), 0x20n);
  assert.equal(findDivergence(on(2, "1 0/8"), on(3, "1 0/10", "2 0/20"), 2), 0x8n);
  assert.equal(findDivergence(on(2, "1 0/8"), on(1), 1), 0x8n);
});

test("equal timelines are common only up to the one that is known to be shared", () => {
  assert.equal(findDivergence(on(2, "1 0/10"), on(3, "1 0/10", "2 0/20"), 1), 0x10n);
  assert.equal(findDivergence(on(2, "1 0/10"), on(2, "1 0/10"), 1), 0x10n);
  assert.equal(findDivergence(on(2, "1 0/10"), on(2, "1 0/10"), 2), null);
  assert.equal(findDivergence(on(2), on(3, "1 0/10"), 2), null);
});

test("an insert position directly after a page header is moved before it", () => {
  const end = (lsn: bigint) => endOfLastRecord(lsn, { walSegmentBytes: 0x100_0000, walPageBytes: 0x2000 });
  assert.deepEqual([0x300_0028n, 0x300_2018n, 0x300_2028n].map(end), [0x300_0000n, 0x300_2000n, 0x300_2028n]);
});
