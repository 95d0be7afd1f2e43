import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import type { Socket } from "node:net";
import { it } from "node:test";
import { TlsQueue } from "../../../src/transport/tls-queue.js";

class FakeSocket extends EventEmitter {
  destroyed = false;
  readableLength = 1;
  constructor(readonly remoteAddress: string) {
    super();
  }
  destroy(): void {
    this.destroyed = true;
    this.emit("close");
  }
}

/** A queue whose handshakes are told by address; each takes as long as the clock says. */
function setup(timeoutMs = 60_000) {
  const started: string[] = [];
  const events = new EventEmitter();
  const queue = new TlsQueue({
    start: ({ remoteAddress }) => {
      started.push(remoteAddress ?? "");
      events.emit("started");
    },
    timeoutMs,
    nowMs: () => 0,
  });
  const add = (address: string, speaks = true) => {
    const socket = new FakeSocket(address);
    queue.add(socket as unknown as Socket);
    if (speaks) socket.emit("readable");
    return socket;
  };
  return { started, add, next: () => once(events, "started") };
}

it("begins one handshake at a time, and the addresses take turns", async () => {
  const { started, add, next } = setup();
  for (let count = 0; count < 4; count++) add("flood");
  add("member");
  assert.deepEqual(started, ["flood"], "the others wait for the rest of the agent's work");
  while (started.length < 5) await next();
  assert.deepEqual(started.slice(0, 3).sort(), ["flood", "flood", "member"]);
});

it("costs nothing for a silent connection, and forgets a closed one", async () => {
  const { started, add, next } = setup();
  const silent = add("silent", false);
  add("first");
  const gone = add("gone");
  add("last");
  gone.destroy();
  await next();
  assert.deepEqual(started, ["first", "last"]);
  // Its time would keep this process alive.
  silent.destroy();
});

it("closes a connection whose peer closed without sending data", () => {
  const { started, add } = setup();
  const scan = add("scan", false);
  scan.readableLength = 0;
  scan.emit("readable");
  assert.deepEqual([scan.destroyed, started], [true, []]);
});

it("closes a connection that sends nothing in time", async () => {
  const { started, add } = setup(1);
  const silent = add("silent", false);
  await once(silent, "close");
  assert.deepEqual([silent.destroyed, started], [true, []]);
  assert.equal(silent.listenerCount("readable"), 0);
});
