import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { awaitExitProof } from "../../../../src/agent/server-exit.js";

/** The supervisor reports `haveExited` at the third poll after the clock was moved to `atMs`. */
async function ask(haveExited: boolean | null, leaseRemainingMs: number, atMs: number): Promise<boolean> {
  const { now } = performance;
  const base = now.call(performance);
  let aheadMs = 0;
  let polls = 0;
  performance.now = () => base + aheadMs;
  try {
    return await awaitExitProof(
      systemClock,
      () => {
        polls += 1;
        if (polls === 2) aheadMs = atMs;
        return polls > 4 ? haveExited : null;
      },
      leaseRemainingMs,
    );
  } finally {
    performance.now = now;
  }
}

test("the agent waits for a crashed server's backends until the lease would have expired", async () => {
  assert.equal(await ask(true, 3000, 2900), true);
  assert.equal(await ask(true, 3000, 3100), false, "no longer than that");
  assert.equal(await ask(true, 0, 900), true, "and a moment in any case");
});

test("a server's exit is proven only if the supervisor saw all backends exit", async () => {
  assert.equal(await ask(false, 3000, 100), false);
});
