import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandError } from "../../../../src/agent/errors.js";
import { Obsolete, poll, StepRequest } from "../../../../src/agent/operations/step.js";
import type { StepId } from "../../../../src/control/operations/record.js";
import { SteppedClock } from "../stepped-clock.js";

test("a wait with a measure of progress ends only when that has not changed for the whole time", async () => {
  const clock = new SteppedClock();
  const progress = () => (clock.nowMs > 1000 ? null : String(clock.nowMs));
  const seen = poll({ clock, isObsolete: () => false }, { ms: 400, progress }, async () => `at ${clock.nowMs}`);
  assert.equal(await clock.finish(seen), "at 1400");
});

test("a wait ends when another runner has taken over", async () => {
  const clock = new SteppedClock();
  const seen = poll({ clock, isObsolete: () => clock.nowMs > 500 }, { ms: 60_000 }, async () => "not yet");
  await assert.rejects(clock.finish(seen), Obsolete);
});

/** Returns how often a request is sent in 12 s during which it has no effect. */
async function timesSent(id: StepId | undefined, errorCode?: string): Promise<number> {
  const clock = new SteppedClock();
  let count = 0;
  const call = async (_: string, args: Readonly<Record<string, unknown>>) => {
    assert.equal(args.step, id);
    if (count++ === 0 && errorCode !== undefined) throw new CommandError(errorCode, "no", "Fix it.");
  };
  const context = { clock, call, isObsolete: () => false, ...(id && { id }) };
  const request = new StepRequest(context);
  const look = () => request.send("restart", {}, async () => undefined).then(() => "not yet");
  assert.equal(await clock.finish(poll(context, { ms: 12_000 }, look)), "not yet");
  return count;
}

test("a request that may have arrived is repeated only if it carries the ID of its step", async () => {
  assert.equal(await timesSent({ operation: 1, index: 0 }), 3);
  assert.equal(await timesSent(undefined), 1);
  assert.equal(await timesSent(undefined, "unreachable"), 1);
});

test("a temporary refusal is retried, and any other ends the step", async () => {
  assert.equal(await timesSent(undefined, "starting"), 2);
  await assert.rejects(timesSent(undefined, "not-ready"), { code: "not-ready", hint: "Fix it.", isRefusal: true });
});
