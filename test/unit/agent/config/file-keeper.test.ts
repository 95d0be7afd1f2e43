import assert from "node:assert/strict";
import { test } from "node:test";
import { FileKeeper } from "../../../../src/agent/config/file-keeper.js";
import { LogLines } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

/** A keeper that has made its first check, over files that are two flags. */
async function startKeeper() {
  const clock = new SteppedClock();
  const log = new LogLines();
  const files = { isDamaged: false, isReadOnly: false, reloads: 0 };
  const keeper = new FileKeeper({
    clock,
    log: log.logger,
    isServerUp: () => true,
    configuration: {
      restoreOwnLines: async (_quietForMs, onRepair) => {
        if (!files.isDamaged) return;
        if (files.isReadOnly) throw new Error("read-only file system");
        files.isDamaged = false;
        onRepair("restored");
      },
      reload: async () => void files.reloads++,
    },
  });
  const run = async (seconds: number) => {
    for (let second = 0; second < seconds; second += 1) {
      keeper.poll();
      await clock.advance(1000);
    }
  };
  await run(1);
  return { keeper, files, log, run };
}

test("files that the server has reloaded are repaired and reloaded once", async () => {
  const { keeper, files, run } = await startKeeper();
  files.isDamaged = true;
  for (let reload = 0; reload < 2; reload += 1) {
    keeper.reloaded();
    await run(1);
    assert.deepEqual([files.isDamaged, files.reloads], [false, 1]);
  }
});

test("a repair does not apply the operator's edit before the operator reloads", async () => {
  const { keeper, files, run } = await startKeeper();
  files.isDamaged = true;
  await run(31);
  assert.deepEqual([files.isDamaged, files.reloads], [false, 0]);
  files.isDamaged = true;
  await keeper.check();
  assert.deepEqual([files.isDamaged, files.reloads], [false, 0]);
  keeper.reloaded();
  await run(1);
  assert.equal(files.reloads, 1, "that reload may have come just before the repair");
});

test("a failed repair is logged once, and reloaded when it succeeds", async () => {
  const { keeper, files, log, run } = await startKeeper();
  Object.assign(files, { isDamaged: true, isReadOnly: true });
  keeper.reloaded();
  await run(20);
  assert.equal(log.lines.filter((line) => line.includes("read-only file system")).length, 1);
  files.isReadOnly = false;
  await run(6);
  assert.deepEqual([files.isDamaged, files.reloads], [false, 1]);
});
