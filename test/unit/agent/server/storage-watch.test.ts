import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { StorageWatch } from "../../../../src/agent/server/storage-watch.js";
import { SteppedClock } from "../stepped-clock.js";

function watched(loopStepMs = 1) {
  const clock = new SteppedClock();
  const node = { stateMs: 1, walError: "", isServerUp: true };
  const watch = new StorageWatch({
    clock,
    loop: {
      get activeMs() {
        return clock.nowMs - (clock.nowMs % loopStepMs);
      },
    },
    store: { probeWrite: () => sleep(clock, node.stateMs) },
    postmaster: { probeWalWrite: async () => assert.equal(node.walError, "", node.walError) },
    isServerUp: () => node.isServerUp,
  });
  const blocked = () => watch.findings.map(({ subject, blocks }) => `${subject}: ${blocks}`);
  return { clock, node, watch, blocked };
}

test("a stalled state directory blocks voting until the write ends", async () => {
  const { clock, node, watch, blocked } = watched();
  await clock.finish(watch.check());
  assert.deepEqual(blocked(), []);
  node.stateMs = 10_000;
  await clock.finish(watch.check(), 4000);
  assert.deepEqual(blocked(), ["the state directory: voting,promotion"]);
  await clock.advance(7000);
  assert.deepEqual(blocked(), []);
});

test("a check that times out reports the stall even if the loop's time has not caught up", async () => {
  const { clock, node, watch, blocked } = watched(2500);
  node.stateMs = 10_000;
  await clock.finish(watch.check(), 4000);
  assert.deepEqual(blocked(), ["the state directory: voting,promotion"]);
});

test("a failing WAL volume is found without a request, and only while the server runs", async () => {
  const { clock, node, watch, blocked } = watched();
  const tickAfter = async (ms: number) => {
    await clock.advance(ms);
    watch.tick();
    await clock.advance(1);
    return blocked();
  };
  node.walError = "EIO";
  assert.deepEqual(await tickAfter(29_000), []);
  assert.deepEqual(await tickAfter(1000), ["pg_wal: promotion,replication"]);
  node.isServerUp = false;
  assert.deepEqual(await tickAfter(5000), []);
});
