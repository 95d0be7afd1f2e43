import assert from "node:assert/strict";
import { mock, type TestContext, test } from "node:test";
import { Ticker } from "../../../../src/agent/runtime/ticker.js";
import { clockAt } from "../fakes.js";

function ticking(t: TestContext) {
  mock.timers.enable({ apis: ["setTimeout"] });
  t.after(() => mock.timers.reset());
  const time = { nowMs: 0 };
  const ticks: number[] = [];
  const ticker = new Ticker(
    () => ticks.push(time.nowMs),
    clockAt(() => time.nowMs),
  );
  const pass = (ms: number) => {
    for (let passed = 0; passed < ms; passed++) {
      time.nowMs += 1;
      mock.timers.tick(1);
    }
    return ticks.splice(0);
  };
  return { ticker, pass };
}

test("a tick can be postponed or brought forward", (t) => {
  const { ticker, pass } = ticking(t);
  ticker.next(100);
  assert.deepEqual(pass(50), []);
  ticker.next(100);
  assert.deepEqual(pass(99), []);
  assert.deepEqual(pass(1), [150]);
  ticker.next(100);
  ticker.within(200);
  ticker.within(10);
  assert.deepEqual(pass(300), [160]);
});

test("an unscheduled tick is not brought forward, and none fires after stop", (t) => {
  const { ticker, pass } = ticking(t);
  ticker.within(10);
  assert.deepEqual(pass(100), []);
  ticker.next(10);
  ticker.stop();
  assert.deepEqual(pass(100), []);
});
