import assert from "node:assert/strict";
import { test } from "node:test";
import { retry } from "../../../src/cli/client/retry.js";

/** Fails with each message in turn, and then succeeds. */
const failing =
  (...messages: string[]) =>
  async () => {
    const message = messages.shift();
    if (message === undefined) return "done";
    throw new Error(message);
  };

test("a request is repeated without a limit on the attempts, and each pause is announced", async () => {
  const announced: boolean[] = [];
  const request = failing(...Array(20).fill("busy"));
  assert.equal(await retry(request, { pauseMs: 0, onRetry: (_, isFirst) => announced.push(isFirst) }), "done");
  assert.deepEqual(announced, [true, ...Array(19).fill(false)]);
});

test("a final error or a passed deadline ends the attempts, and announces no other", async () => {
  const announced: string[] = [];
  const onRetry = ({ message }: Error) => announced.push(message);
  const isTemporary = ({ message }: Error) => message === "busy";
  await assert.rejects(retry(failing("busy", "refused"), { pauseMs: 0, isTemporary, onRetry }), /refused/);
  for (const deadlineMs of [0, -1])
    await assert.rejects(retry(failing("late"), { pauseMs: 0, deadlineMs, onRetry }), /late/);
  assert.deepEqual(announced, ["busy"]);
});
