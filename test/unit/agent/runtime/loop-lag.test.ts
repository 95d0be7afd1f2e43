import assert from "node:assert/strict";
import { test } from "node:test";
import { LoopLag } from "../../../../src/agent/runtime/loop-lag.js";

function clock() {
  const time = { nowMs: 0 };
  const lags: number[] = [];
  const loop = new LoopLag(
    (lagMs) => lags.push(lagMs),
    () => time.nowMs,
  );
  const tick = (afterMs: number) => {
    time.nowMs += afterMs;
    loop.tick();
  };
  return { loop, tick, lags };
}

test("active time advances with the event loop", () => {
  const { loop, tick } = clock();
  for (let turn = 0; turn < 20; turn += 1) tick(50);
  assert.equal(loop.activeMs, 1000);
  assert.equal(loop.worstLagMs, 0);
});

test("a stall is reported and does not count as active time", () => {
  const { loop, tick, lags } = clock();
  tick(50);
  tick(60_000);
  tick(50);
  assert.equal(loop.activeMs, 200);
  assert.deepEqual(lags, [0, 59_950, 0]);
  assert.equal(loop.worstLagMs, 59_950);
});

test("a lag is forgotten after a while", () => {
  const { loop, tick } = clock();
  tick(1000);
  assert.equal(loop.worstLagMs, 0, "startup time is not lag");
  tick(1000);
  assert.equal(loop.worstLagMs, 950);
  for (let turn = 0; turn < 210; turn += 1) tick(50);
  assert.equal(loop.worstLagMs, 0);
});

test("a tick with a longer expected interval is not late", () => {
  const time = { nowMs: 0 };
  const loop = new LoopLag(
    () => undefined,
    () => time.nowMs,
  );
  time.nowMs = 300;
  loop.tick(300);
  assert.equal(loop.worstLagMs, 0);
  assert.equal(loop.activeMs, 300);
  time.nowMs = 10_000;
  loop.tick(300);
  assert.equal(loop.worstLagMs, 9400);
  assert.equal(loop.activeMs, 650);
});
