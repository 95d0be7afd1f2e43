import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandError } from "../../../../src/agent/errors.js";
import { notYet, Obsolete, poll, StepRequest } from "../../../../src/agent/steps/step.js";
import type { StepId } from "../../../../src/control/state/operations/record.js";
import { SteppedClock } from "../stepped-clock.js";

test("a wait with a measure of progress ends only when that has not changed for the whole time", async () => {
  const clock = new SteppedClock();
  const progress = () => (clock.nowMs > 1000 ? null : String(clock.nowMs));
  const limit = { ms: 400, progress, everyMs: 200 };
  const seen = poll({ clock, isObsolete: () => false }, limit, async () => notYet(`at ${clock.nowMs}`));
  assert.deepEqual(await clock.finish(seen), notYet("at 1400"));
});

test("a wait ends when another runner has taken over", async () => {
  const clock = new SteppedClock();
  const seen = poll({ clock, isObsolete: () => clock.nowMs > 500 }, { ms: 60_000 }, async () => notYet("not yet"));
  await assert.rejects(clock.finish(seen), Obsolete);
});

/** Makes a request for 12 s, during which it has no effect. The first `failures` attempts fail with `errorCode`. */
async function keepAsking(id: StepId | undefined, errorCode?: string, failures = 1, isRepeatable?: boolean) {
  const clock = new SteppedClock();
  let count = 0;
  const call = async (_: string, args: Readonly<Record<string, unknown>>) => {
    assert.equal(args.step, id);
    if (count++ < failures && errorCode !== undefined) throw new CommandError(errorCode, "no", "Fix it.");
  };
  const context = { clock, call, isObsolete: () => false, ...(id && { id }) };
  const request = new StepRequest(context, isRepeatable);
  const check = () => request.send("restart", {}, async () => undefined).then(() => notYet("not yet"));
  const seen = await clock.finish(poll(context, { ms: 12_000 }, check));
  return [count, seen.why];
}

test("a request that may have arrived is repeated only if that does no harm", async () => {
  assert.deepEqual(await keepAsking({ operation: 1, index: 0 }), [3, "not yet"]);
  assert.deepEqual(await keepAsking(undefined), [1, "not yet"]);
  assert.deepEqual(await keepAsking(undefined, "unreachable"), [1, "no"]);
  assert.deepEqual(await keepAsking(undefined, "lost", 1, true), [3, "not yet"]);
});

test("a temporary refusal is retried, and any other ends the step", async () => {
  assert.deepEqual(await keepAsking(undefined, "starting"), [2, "not yet"]);
  assert.deepEqual(await keepAsking({ operation: 1, index: 0 }, "in-progress", 100), [3, "no"]);
  await assert.rejects(keepAsking(undefined, "not-ready"), { code: "not-ready", hint: "Fix it.", isRefusal: true });
});
