import assert from "node:assert/strict";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { type TestContext, test } from "node:test";
import { Connection } from "../../../src/transport/connection.js";

/** Closes a connection whose peer reads nothing, and returns how long its socket stays open. */
function secondsOpen(t: TestContext, last: object): number {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const nothing = () => undefined;
  const stream = new Duplex({ read: nothing, write: nothing });
  const socket = Object.assign(stream, { setNoDelay: nothing, setKeepAlive: nothing }) as unknown as Socket;
  new Connection(socket, 1024, { onFrame: nothing, onEnd: nothing }).close(last);
  let seconds = 0;
  for (; !socket.destroyed && seconds < 100; seconds++) t.mock.timers.tick(1000);
  return seconds;
}

test("a peer that does not read a small last frame is soon cut off", (t) => {
  assert.equal(secondsOpen(t, { ok: true }), 1);
});

test("a slow peer has longer to read a large answer, such as a part of an upgrade's catalogs", (t) => {
  assert.equal(secondsOpen(t, { ok: true, result: "x".repeat(2 ** 21) }), 30);
});
