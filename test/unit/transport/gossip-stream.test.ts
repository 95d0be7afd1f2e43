import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { test } from "node:test";
import type { Gossip } from "../../../src/control/peers/gossip.js";
import { Connection } from "../../../src/transport/connection.js";
import { FrameError } from "../../../src/transport/frames.js";
import { GossipStream } from "../../../src/transport/gossip-stream.js";
import type { AppMessage } from "../../../src/transport/types.js";
import { parseMemberFrame } from "../../../src/transport/wire.js";
import { gossip } from "../control/fixtures.js";
import { connectPair, freePort, startNode, waitForTransport } from "./helpers.js";

const messageOf = (change: Partial<Gossip>): AppMessage => ({ kind: "gossip", gossip: gossip(1, change) });
const rounds = [
  { task: "a", unheard: [3] },
  { unheard: [3, 4] },
  { unheard: [3], token: null },
  { unheard: [], diverged: true as const },
  {},
  {},
].map(messageOf);

test("gossip arrives whole as fields appear, change and vanish, also after the receiver restarts", async (t) => {
  const a = await startNode(t, 1);
  for (let life = 0; life < 2; life++) {
    const b = await startNode(t, 2);
    await connectPair(a, b);
    for (const message of rounds) a.transport.sendApp(2, message);
    await waitForTransport("all rounds", () => b.app.length === rounds.length);
    assert.deepEqual(
      b.app.map(({ message }) => message),
      rounds,
    );
    await b.transport.stop();
    await waitForTransport("the links to end", () => a.transport.connected().length === 0);
  }
});

test("gossip arrives whole on the receiver's own link", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${await freePort()}` }]);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport("one link", () => a.transport.connected().length > 0);
  for (const message of rounds) a.transport.sendApp(2, message);
  await waitForTransport("all rounds", () => b.app.length === rounds.length);
  assert.deepEqual(
    b.app.map(({ message }) => message),
    rounds,
  );
});

test("a peer gets only the changed fields", () => {
  const stream = new GossipStream();
  stream.encode(gossip(1, { task: "a", unheard: [3] }));
  const second = stream.encode(gossip(1, { atMs: 7, unheard: [3] }));
  assert.deepEqual(second, { t: "changes", changes: { set: { atMs: 7 }, unset: ["task"] } });
});

test("a change that a full send queue drops arrives with the next round", async (t) => {
  const heard: AppMessage[] = [];
  const server = createServer((socket) => {
    const receiver: Connection = new Connection(socket, 0, {
      onFrame: (value) => {
        const frame = parseMemberFrame(value);
        if (frame.t === "app" || frame.t === "changes") heard.push(receiver.gossip.decode(frame));
      },
      onEnd: () => server.close(),
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  const sender = new Connection(socket, 5000, { onFrame: assert.fail, onEnd: () => undefined });
  t.after(() => sender.close());
  sender.sendGossip(gossip(1));
  await waitForTransport("the first round", () => heard.length > 0);
  const task = "x".repeat(2000);
  for (const atMs of [1, 2]) sender.sendGossip(gossip(1, { task, atMs }));
  sender.send({ t: "ping", filler: "x".repeat(4000) }, true);
  sender.sendGossip(gossip(1, { task, atMs: 3 }));
  await waitForTransport("another round", () => heard.length > 1);
  assert.deepEqual(heard, [{}, { task, atMs: 3 }].map(messageOf));
});

test("changes are rejected if they are malformed, unset a required field or come first; unknown fields are ignored", () => {
  const parse = (changes: unknown) => parseMemberFrame({ t: "changes", changes });
  for (const changes of [null, { set: {} }, { set: { replayLsn: "x" }, unset: [] }, { set: {}, unset: ["role"] }])
    assert.throws(() => parse(changes), FrameError);
  const none = { t: "changes", changes: { set: {}, unset: [] } } as const;
  assert.deepEqual(parse({ set: { newer: 1, toString: 1 }, unset: [] }), none);
  assert.throws(() => new GossipStream().decode(none), FrameError);
});
