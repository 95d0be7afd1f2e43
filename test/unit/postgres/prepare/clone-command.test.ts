import assert from "node:assert/strict";
import { test } from "node:test";
import { forkOf } from "../../../../src/postgres/formats/wal-chain.js";
import { divergence } from "../../../../src/postgres/prepare/clone-command.js";

/** Of timeline 4: it came from 3, which came from 1. Timeline 2 was another's. */
const history = "1\t0/5000000\tno recovery target specified\n\n3\t0/8000000\tno recovery target specified\n";

test("a history gives the switch point of each timeline", () => {
  assert.deepEqual(
    [1, 2, 3, 4].map((timeline) => forkOf(history, timeline)),
    [0x5000000n, null, 0x8000000n, null],
  );
});

const copy = (timeline: number, checkpointLsn: string, minRecoveryPoint = "0/0") => {
  return divergence({ timeline, checkpointLsn, minRecoveryPoint }, 4, history);
};

test("accepts a copy from the primary's history", () => {
  assert.equal(copy(4, "0/9000000"), null);
  assert.equal(copy(3, "0/7000000"), null);
  assert.equal(copy(1, "0/5000000"), null, "right at the fork");
});

test("rejects a diverged copy and reports where it diverged", () => {
  assert.equal(copy(1, "0/5000028"), "timeline 1 at 0/5000028, and the primary left that timeline at 0/5000000");
  assert.match(copy(3, "0/7000000", "0/9000000") ?? "", /left that timeline at 0\/8000000/);
  assert.match(copy(2, "0/4000000") ?? "", /not part of the primary's history \(it is on timeline 4\)/);
  assert.match(copy(7, "0/4000000") ?? "", /not part/);
});
