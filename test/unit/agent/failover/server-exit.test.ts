import assert from "node:assert/strict";
import { test } from "node:test";
import type { Components } from "../../../../src/agent/components.js";
import { controlMachine } from "../../../../src/agent/consensus/state-machine.js";
import { handleServerExit } from "../../../../src/agent/failover/server-exit.js";
import { systemClock } from "../../../../src/agent/process/system-clock.js";

/** Returns for how many seconds the agent outlives a crashed server that has a time limit of 300 s. */
async function secondsOutlived(isAwaitedAt: (seconds: number) => boolean): Promise<number> {
  let seconds = 0;
  const after = (_ms: number, run: () => void) => {
    seconds += 1;
    queueMicrotask(run);
    return () => {};
  };
  const components = {
    clock: { ...systemClock, now: () => seconds * 1000, after },
    postmaster: { hasCrashed: () => true, hasDataDirectory: () => true },
    reconciler: { rejoining: false },
    driver: { state: controlMachine.empty, status: () => ({ role: "follower" }) },
    lease: { token: null },
    leaseMs: () => 1000,
    lastCommit: {
      waitMs: 300_000,
      get mayBeAwaited() {
        return isAwaitedAt(seconds);
      },
    },
  } as unknown as Components;
  const lock = { wanted: false };
  await handleServerExit({ components, lock, wasStopping: () => false, backendsGone: () => null, onOnlyVotes() {} });
  return seconds;
}

test("the agent outlives a crashed server for as long as an election waits, even one that begins late", async () => {
  assert.equal(await secondsOutlived(() => false), 63);
  assert.equal(await secondsOutlived((seconds) => seconds > 10 && seconds < 200), 200);
  assert.equal(await secondsOutlived((seconds) => seconds > 10), 303);
});
