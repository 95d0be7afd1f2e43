import assert from "node:assert/strict";
import { once } from "node:events";
import type { Socket } from "node:net";
import { PassThrough } from "node:stream";
import { it } from "node:test";
import { setImmediate as nextPass } from "node:timers/promises";
import { startAtFirstInput } from "../../../src/transport/first-input.js";

function setup(timeoutMs = 60_000) {
  const socket = new PassThrough();
  const asked: Array<() => void> = [];
  const started: Array<[number, string]> = [];
  startAtFirstInput(socket as unknown as Socket, {
    takeTurn: () => new Promise((begin) => asked.push(begin)),
    start: (first) => started.push([first, String(socket.read(socket.readableLength))]),
    timeoutMs,
  });
  return { socket, asked, started };
}

it("asks for one turn once a connection has spoken, and starts it with all of its input", async () => {
  const { socket, asked, started } = setup();
  await nextPass();
  assert.equal(asked.length, 0);
  for (const text of ["A", "BC"]) {
    socket.write(text);
    await nextPass();
  }
  assert.deepEqual([asked.length, started], [1, []]);
  asked[0]?.();
  await nextPass();
  assert.deepEqual(started, [[65, "ABC"]]);
});

it("does not start a connection that has closed while it waited", async () => {
  const { socket, asked, started } = setup();
  socket.write("A");
  await nextPass();
  socket.destroy();
  asked[0]?.();
  await nextPass();
  assert.deepEqual([asked.length, started], [1, []]);
});

it("closes a connection whose peer closed without sending data", async () => {
  const { socket, asked } = setup();
  await once(socket.end(), "close");
  assert.equal(asked.length, 0);
});

it("closes a connection that sends nothing in time", async () => {
  const { socket, asked } = setup(1);
  await once(socket, "close");
  assert.equal(asked.length, 0);
});
