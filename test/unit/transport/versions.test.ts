// Peers of other releases, and peers of a cluster that was given up.
import assert from "node:assert/strict";
import { it, test } from "node:test";
import { Acceptor, Dialer, HandshakeError, PeerRefusal, protocolMismatch } from "../../../src/transport/handshake.js";
import { createTransport, rpcRequest } from "../../../src/transport/index.js";
import { connectPair, freePort, identity, startNode, waitForTransport } from "./helpers.js";

test("overlapping ranges are compatible, and a mismatch names the node to upgrade", () => {
  const own = { oldest: 2, newest: 3 };
  for (const peer of [own, { oldest: 1, newest: 2 }, { oldest: 3, newest: 9 }]) {
    assert.equal(protocolMismatch(own, peer), null);
  }
  assert.equal(
    protocolMismatch(own, { oldest: 4, newest: 5 }),
    "speaks versions 4 to 5 of the peer protocol, but this node speaks versions 2 to 3: upgrade pg_replica on this node, one release at a time",
  );
  assert.match(
    protocolMismatch(own, { oldest: 1, newest: 1 }) ?? "",
    /speaks version 1 .* to 0\.10\.0 first, or stop all nodes/,
  );
});

it("adjacent releases connect; more distant ones exchange nothing and both name the older node", async (t) => {
  const a = await startNode(t, 1, { protocol: { oldest: 1, newest: 1 } });
  const b = await startNode(t, 2, { protocol: { oldest: 1, newest: 2 } });
  await connectPair(a, b);
  const c = await startNode(t, 3, { protocol: { oldest: 2, newest: 3 } });
  await connectPair(b, c, 2, 3);
  c.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  const reported = (node: typeof a, pattern: RegExp) => node.problems.some((text) => pattern.test(text));
  await waitForTransport("both to say it", () => {
    const onC =
      /speaks version 1 of the peer protocol, but this node speaks versions 2 to 3: upgrade every node to 0\.10\.0 first/;
    const onA =
      /speaks versions 2 to 3 of the peer protocol, but this node speaks version 1: upgrade pg_replica on this node/;
    return reported(c, onC) && reported(a, onA);
  });
  assert.deepEqual([c.transport.connected(), a.raft, a.app], [[], [], []]);
  const future = await startNode(t, 4, { protocol: { oldest: 98, newest: 99 } });
  const place = { host: "127.0.0.1", port: future.port, secret: null, tls: null, timeoutMs: 5000 };
  await assert.rejects(
    rpcRequest(place, { kind: "clusterInfo" }),
    /speaks versions 98 to 99 of the peer protocol, but this node speaks versions 6 to/,
  );
  assert.deepEqual(future.rpcRequests, []);
});

it("each node learns a member's newest version in either direction and keeps it after a disconnect", async (t) => {
  const a = await startNode(t, 1, { protocol: { oldest: 1, newest: 2 } });
  const b = await startNode(t, 2, { protocol: { oldest: 1, newest: 3 } });
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${b.port}` }]);
  await waitForTransport("both to know", () => a.transport.spoken().has(2) && b.transport.spoken().has(1));
  assert.deepEqual(
    [...a.transport.spoken(), ...b.transport.spoken()],
    [
      [2, 3],
      [1, 2],
    ],
  );
  await b.transport.stop();
  await waitForTransport("a to lose b", () => a.transport.connected().length === 0);
  assert.equal(a.transport.spoken().get(2), 3);
  // Back with the release before.
  await startNode(t, 2, { protocol: { oldest: 1, newest: 2 }, port: b.port });
  await waitForTransport("a to hear it", () => a.transport.spoken().get(2) === 2);
});

it("a member is accepted or refused by its version, whichever side dials", async (t) => {
  const a = await startNode(t, 1, { accepts: (_, protocol) => ({ ok: false, why: `it speaks ${protocol}` }) });
  const b = await startNode(t, 2, { protocol: { oldest: 5, newest: 6 } });
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${b.port}` }]);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  const knowsWhy = (failure: string | null) => failure?.endsWith("not accepted: it speaks 6") === true;
  await waitForTransport(
    "both to know why",
    () => knowsWhy(a.transport.failure(2)) && knowsWhy(b.transport.failure(1)),
  );
});

test("an intermediary cannot downgrade the protocol version", () => {
  const secret = Buffer.from("secret");
  const protocol = { oldest: 1, newest: 2 };
  const dialer = new Dialer({ self: identity(1), to: 2, secret, check: () => undefined, protocol });
  const acceptor = new Acceptor({ self: identity(2), secrets: [secret], check: () => undefined, protocol });
  assert.throws(() => acceptor.receive({ ...dialer.hello, protocol: 1 }), /does not know the cluster secret/);
  const other = new Acceptor({ self: identity(2), secrets: [secret], check: () => undefined, protocol });
  const { reply } = other.receive(dialer.hello);
  const proof = dialer.receive({ ...reply, protocol: 1 });
  assert.throws(() => other.receive(proof), /does not know the cluster secret/);
});

function superseded(theirs: string | null, ours: string | null): string[] {
  const told: string[] = [];
  const bytes = (text: string | null) => (text === null ? null : Buffer.from(text));
  const dialer = new Dialer({
    self: identity(1),
    to: 2,
    secret: bytes(ours),
    check: () => undefined,
    onSuperseded: (why) => told.push(why),
  });
  const refuse = () => {
    throw new PeerRefusal("its cluster was given up", "superseded");
  };
  const acceptor = new Acceptor({
    self: identity(2, "c2"),
    secrets: theirs === null ? [] : [Buffer.from(theirs)],
    check: refuse,
  });
  const proof = dialer.receive(acceptor.receive(dialer.hello).reply);
  try {
    acceptor.receive(proof);
  } catch (error) {
    assert(error instanceof HandshakeError && error.last !== null);
    assert.throws(() => dialer.receive(error.last), /refused this node: its cluster was given up/);
  }
  return told;
}

test("a superseded notice requires the secret", () => {
  const told: string[] = [];
  const secret = Buffer.from("s");
  const dialer = new Dialer({
    self: identity(1),
    to: 2,
    secret,
    check: () => undefined,
    onSuperseded: (why) => told.push(why),
  });
  dialer.receive(
    new Acceptor({ self: identity(2), secrets: [secret], check: () => undefined }).receive(dialer.hello).reply,
  );
  const forged = { t: "refused", why: "it is over", superseded: "00" };
  assert.throws(() => dialer.receive(forged), /refused this node: it is over/);
  assert.deepEqual(told, []);
  assert.deepEqual(superseded("s", "s"), ["its cluster was given up"]);
  assert.deepEqual(superseded(null, null), ["its cluster was given up"]);
});

it("a node of a superseded cluster is notified", async (t) => {
  const told: string[] = [];
  const survivor = await startNode(t, 1, {
    self: identity(1, "new"),
    hasSuperseded: (clusterId) => clusterId === "old",
  });
  const old = createTransport({
    self: identity(2, "old"),
    listenAddresses: "127.0.0.1",
    port: await freePort(),
    credentials: () => ({ secrets: [], tls: null }),
    accepts: () => ({ ok: true }),
    reconnectMinMs: 10,
    reconnectMaxMs: 50,
    events: {
      onRaft: () => undefined,
      onApp: () => undefined,
      onRpc: async () => ({ ok: true, result: null }),
      onDisconnect: () => undefined,
      onProblem: () => undefined,
      onSuperseded: (text) => told.push(text),
    },
  });
  await old.start();
  t.after(() => old.stop());
  old.setPeers([{ id: 1, address: `127.0.0.1:${survivor.port}` }]);
  await waitForTransport("the report", () => told.length > 0);
  assert.match(
    told[0] ?? "",
    /^the peer at 127\.0\.0\.1:\d+ says that \(node "n2" \(id 2\)\) belongs to cluster "old", which an operator replaced with cluster "new" using force-quorum$/,
  );
});

it("a node that has moved receives messages over its own connection until it can be dialed", async (t) => {
  const a = await startNode(t, 1);
  const b = await startNode(t, 2);
  // The leader has its old address.
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${await freePort()}` }]);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport("b to be connected", () => b.transport.connected().includes(1));
  const message = {
    type: "AppendEntries",
    from: 1,
    to: 2,
    term: 3,
    sequence: 1,
    prevIndex: 0,
    prevTerm: 0,
    entries: [],
    commit: 0,
  } as const;
  await waitForTransport("b to get it", () => {
    a.transport.sendRaft(message);
    return b.raft.length > 0;
  });
  assert.deepEqual([a.transport.connected(), a.transport.roundTripMs(2)], [[2], null]);
});
