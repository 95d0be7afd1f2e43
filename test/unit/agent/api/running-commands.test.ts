import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { maxAccepted, maxRunning, RunningCommands } from "../../../../src/agent/api/running-commands.js";

function setup(count: number, isLongPoll = false) {
  const running = new RunningCommands();
  const started: Array<{ readonly number: number; end(): void; fail(error: Error): void }> = [];
  const call = (number: number) =>
    running.run(
      "socket",
      "check",
      isLongPoll,
      () => new Promise<void>((end, fail) => started.push({ number, end, fail })),
    );
  return { running, started, call, calls: Array.from({ length: count }, (_, number) => call(number)) };
}

test("calls beyond the limit start in order as others end or fail", async () => {
  const { started, calls } = setup(maxRunning + 3);
  assert.equal(started.length, maxRunning);
  started[0]?.end();
  started[1]?.fail(new Error("failed"));
  await assert.rejects(calls[1]!, { message: "failed" });
  await settle();
  assert.deepEqual(
    started.slice(maxRunning).map(({ number }) => number),
    [maxRunning, maxRunning + 1],
  );
});

test("a flood of one command is refused, and holds up no other command or kind of caller", async () => {
  const { running, started, call, calls } = setup(maxAccepted);
  await assert.rejects(call(0), { code: "too-many", sqlstate: "53400" });
  assert.equal(await running.run("socket", "failover", false, async () => "done"), "done");
  assert.equal(await running.run("peer", "check", false, async () => "done"), "done");
  for (const [number, ended] of calls.entries()) {
    started[number]?.end();
    await ended;
    await settle();
  }
  assert.equal(await running.run("socket", "check", false, async () => "done"), "done");
});

test("long polls all run at once, up to the limit on accepted calls", async () => {
  const { started, call } = setup(maxAccepted, true);
  assert.equal(started.length, maxAccepted);
  await assert.rejects(call(0), { code: "too-many" });
});
