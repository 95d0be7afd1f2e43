import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { type TestContext, test } from "node:test";
import { FrameCipher } from "../../../src/transport/frame-cipher.js";
import { encodeFrame } from "../../../src/transport/frames.js";
import { rpcRequest } from "../../../src/transport/index.js";
import { decodePayload, encodePayload } from "../../../src/transport/payload.js";
import { startNode, waitForTransport } from "./helpers.js";

const [old, next] = [Buffer.from("the old secret of this cluster"), Buffer.from("the next secret of this cluster")];
const having = (...secrets: Buffer[]) => ({ secrets, tls: null });
const data = Buffer.from("a row that must stay private");

test("without TLS, encoded data is unreadable, and opens with any secret that the receiver accepts", () => {
  const text = encodePayload(having(old), "wal", data);
  assert(!Buffer.from(text, "base64").includes("private"));
  assert.deepEqual(decodePayload(having(next, old), "wal", text), data);
});

test("encoded data is rejected with another secret or subject, if altered or cut short, and without any secret", () => {
  const text = encodePayload(having(old), "wal", data);
  const altered = Buffer.from(text, "base64").fill(0, 14, 18).toString("base64");
  const attempts = [
    () => decodePayload(having(next), "wal", text),
    () => decodePayload(having(old), "other", text),
    () => decodePayload(having(old), "wal", altered),
    () => decodePayload(having(old), "wal", text.slice(0, 8)),
    () => decodePayload(having(), "wal", text),
  ];
  for (const attempt of attempts) assert.throws(attempt, /not encrypted with a secret of this cluster/);
  assert.throws(() => encodePayload(having(), "wal", data), /do not authenticate each other/);
});

test("with TLS, data needs no secret", () => {
  const credentials = { secrets: [], tls: { cert: "", key: "", ca: "" } };
  assert.deepEqual(
    decodePayload(credentials, "wal", encodePayload(credentials, "wal", data.subarray(2))),
    data.subarray(2),
  );
});

const clusterSecret = Buffer.from("correct horse battery staple");

/** Relays connections to `target`, and records what passes in both directions. */
async function startRelay(t: TestContext, target: number): Promise<{ port: number; seen: () => string }> {
  let seen = "";
  const server = createServer((client) => {
    const upstream = connect(target, "127.0.0.1");
    client.pipe(upstream).pipe(client);
    for (const socket of [client, upstream]) {
      socket.on("data", (chunk) => (seen += chunk.toString("latin1"))).on("error", () => undefined);
      t.after(() => socket.destroy());
    }
  });
  t.after(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { port: (server.address() as AddressInfo).port, seen: () => seen };
}

for (const newest of [6, 7]) {
  test(`with only a secret, traffic with a peer of protocol ${newest} is encrypted`, async (t) => {
    const answer = async () => ({ ok: true, result: "an answer" }) as const;
    const a = await startNode(t, 1, { secret: clusterSecret });
    const b = await startNode(t, 2, { secret: clusterSecret, answer, protocol: { oldest: 5, newest } });
    const { port, seen } = await startRelay(t, b.port);
    a.transport.setPeers([{ id: 2, address: `127.0.0.1:${port}` }]);
    await waitForTransport("the link", () => a.transport.connected().includes(2));
    for (const round of [1, 2]) a.transport.sendRaft({ type: "Heartbeat", from: 1, to: 2, term: 1, commit: 0, round });
    await waitForTransport("the messages", () => b.raft.length === 2);
    const place = { host: "127.0.0.1", port, secret: clusterSecret, tls: null, timeoutMs: 20_000 };
    assert.deepEqual(await rpcRequest(place, { kind: "clusterInfo" }), await answer());
    for (const text of ["Heartbeat", "clusterInfo", "an answer"]) assert.equal(seen().includes(text), false, text);
  });
}

test("a frame that is altered, repeated, moved or reflected is rejected", () => {
  const dialer = new FrameCipher("session", "dialer");
  const [first, second] = [1, 2].map((n) => dialer.encrypt(encodeFrame({ n })).subarray(4)) as [Buffer, Buffer];
  const acceptor = (session = "session") => new FrameCipher(session, "acceptor");
  const altered = Buffer.from(first);
  altered.writeUInt8(altered.readUInt8(5) ^ 1, 5);
  const used = acceptor();
  assert.equal(used.decrypt(first).toString(), '{"n":1}');
  const cases: Array<[FrameCipher, Buffer]> = [
    [acceptor(), altered],
    [acceptor(), first.subarray(0, 4)],
    [used, first],
    [acceptor(), second],
    [dialer, first],
    [acceptor("another session"), first],
  ];
  for (const [cipher, body] of cases) assert.throws(() => cipher.decrypt(body), /not encrypted for this connection/);
});
