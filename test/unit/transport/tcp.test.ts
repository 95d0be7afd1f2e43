import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";
import { it, type TestContext } from "node:test";
import type { Message } from "../../../src/raft/types.js";
import { encodeFrame } from "../../../src/transport/frames.js";
import { Acceptor, Dialer } from "../../../src/transport/handshake.js";
import { createTransport, rpcRequest } from "../../../src/transport/index.js";
import { listen } from "../../../src/transport/listener.js";
import { turns } from "../../../src/transport/turns.js";
import { connectPair, freePort, identity, startNode, stranger, type TestNode, waitForTransport } from "./helpers.js";

const secret = Buffer.from("correct horse battery staple");
const heartbeat = (round: number): Message => ({ type: "Heartbeat", from: 1, to: 2, term: 1, commit: 0, round });

it("Raft and other messages arrive complete, in order, with binary data", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  await connectPair(a, b);
  const append: Message = {
    type: "AppendEntries",
    from: 1,
    to: 2,
    term: 3,
    prevIndex: 0,
    prevTerm: 0,
    commit: 0,
    entries: [
      { type: "noop", term: 3, index: 1 },
      { type: "data", term: 3, index: 2, data: new Uint8Array([0, 255, 128, 10]) },
    ],
  };
  a.transport.sendRaft(append);
  for (let round = 1; round <= 500; round++) a.transport.sendRaft(heartbeat(round));
  a.transport.sendApp(2, { kind: "renew", token: { term: 1, index: 2 }, stampNs: "12345678901234567890" });
  await waitForTransport("all messages", () => b.raft.length === 501 && b.app.length === 1);
  assert.deepEqual(b.raft[0], append);
  assert.deepEqual(
    b.raft.slice(1).map((message) => (message.type === "Heartbeat" ? message.round : 0)),
    Array.from({ length: 500 }, (_, at) => at + 1),
  );
  assert.deepEqual(b.app[0], {
    from: 1,
    message: { kind: "renew", token: { term: 1, index: 2 }, stampNs: "12345678901234567890" },
  });
});

it("a member whose name does not resolve is dialed at the address it connected from", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  a.transport.setPeers([{ id: 2, address: `b.invalid:${b.port}` }]);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport(
    "both links",
    () => a.transport.connected().includes(2) && b.transport.connected().includes(1),
  );
});

it("a large snapshot crosses in one piece", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  await connectPair(a, b);
  const config = { voters: [1, 2], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const data = new Uint8Array(5_000_000).map((_, at) => at % 251);
  a.transport.sendRaft({
    type: "InstallSnapshot",
    from: 1,
    to: 2,
    term: 3,
    snapshot: { index: 5, term: 2, config, data },
  });
  await waitForTransport("the message", () => b.raft.length === 1);
  const [message] = b.raft;
  assert.ok(message?.type === "InstallSnapshot" && Buffer.from(message.snapshot.data).equals(data));
});

it("only a matching secret connects, and a rejected peer learns nothing", async (t) => {
  const a = await startNode(t, 1, { secret });
  const b = await startNode(t, 2, { secret });
  await connectPair(a, b);
  assert.equal(a.transport.failure(2), null);
  for (const other of [Buffer.from("wrong"), null]) {
    const c = await startNode(t, 3, { secret: other });
    c.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
    await waitForTransport("the dialing side's report", () => c.problems.length > 0);
    assert.deepEqual(c.transport.connected(), []);
    assert.match(c.problems[0]!, /127\.0\.0\.1:.*secret/);
    assert.match(c.transport.failure(1) ?? "", /secret/);
    assert.equal(c.transport.credentialsDiffer(1), true);
  }
  await waitForTransport("the accepting side's report", () => a.problems.length > 0);
  assert.equal(a.problems.length, 1);
  assert.match(a.problems[0]!, /127\.0\.0\.1 .*"n3".*does not know the cluster secret/);
});

it("a reflected proof, or one for another role or nonce, is rejected", () => {
  const self = identity(1);
  const dialer = new Dialer({ self, to: 2, secret, check: () => undefined });
  const acceptor = new Acceptor({ self: identity(2), secrets: [secret], check: () => undefined });
  const challenge = acceptor.receive(dialer.hello).reply;
  const proof = dialer.receive(challenge) as { proof: string };
  // Reflection: the acceptor's welcome would have to differ from the dialer's own proof.
  assert.throws(() => dialer.receive({ t: "welcome", proof: proof.proof }), /does not know the cluster secret/);
  const other = new Acceptor({ self: identity(2), secrets: [secret], check: () => undefined });
  other.receive(dialer.hello);
  assert.throws(() => other.receive(proof), /does not know the cluster secret/);
  assert.equal(acceptor.receive(proof).done, true);
  const echo = new Dialer({ self, to: 2, secret, check: () => undefined });
  const hello = echo.hello as { nonce: string };
  assert.throws(() => echo.receive({ ...challenge, nonce: hello.nonce }), /this node's own challenge/);
  assert.ok(!JSON.stringify([dialer.hello, challenge, proof]).includes(secret.toString()));
});

it("a member that is unreachable at its address is dialed at its alternative addresses", async (t) => {
  const b = await startNode(t, 2);
  const a = await startNode(t, 1, { otherAddress: (id) => (id === 2 ? `127.0.0.1:${b.port}` : null) });
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${await freePort()}` }]);
  await waitForTransport("the connection", () => a.transport.connected().includes(2));
});

it("another cluster, another id and an unknown member are refused with a reason on both sides", async (t) => {
  const a = await startNode(t, 1, {
    accepts: (peer) => (peer.id === 9 ? { ok: false, why: "no member has id 9" } : { ok: true }),
  });
  const cases = [
    { self: identity(2, "c2"), to: 1, pattern: /belongs to cluster "c2", but this node belongs to cluster "c1"/ },
    { self: identity(2), to: 7, pattern: /wants member 7, but this node is member 1/ },
    { self: identity(9), to: 1, pattern: /no member has id 9/ },
  ];
  for (const { self, to, pattern } of cases) {
    const b = await startNode(t, self.id, { self });
    b.transport.setPeers([{ id: to, address: `127.0.0.1:${a.port}` }]);
    await waitForTransport(`the refusal ${pattern}`, () => b.problems.some((text) => pattern.test(text)));
    assert.ok(a.problems.some((text) => pattern.test(text)));
    assert.deepEqual(b.transport.connected(), []);
    await b.transport.stop();
  }
  assert.equal(a.problems.length, 3);
});

it("HTTP, PostgreSQL and TLS clients and oversize frames are identified and disconnected", async (t) => {
  const a = await startNode(t, 1);
  const oversize = Buffer.alloc(5, "{");
  oversize.writeUInt32BE(64 * 1024 + 1, 0);
  const cases: ReadonlyArray<readonly [Buffer, RegExp]> = [
    [Buffer.from("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), /looks like HTTP/],
    [Buffer.from([0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f]), /looks like a PostgreSQL client/],
    [Buffer.from([0x16, 0x03, 0x01, 0x02, 0x00, 0x01]), /looks like TLS/],
    [oversize, /another protocol/],
    [encodeFrame({ t: "hello", magic: "other" }), /does not speak the pg_replica protocol/],
    [encodeFrame({ t: "hello", magic: "pg_replica", protocol: 99 }), /version 99 .* this node speaks versions 6/],
  ];
  for (const [bytes, pattern] of cases) {
    const { socket, closed } = await stranger(t, a.port);
    socket.write(bytes);
    await closed;
    assert.ok(
      a.problems.some((text) => pattern.test(text) && text.includes("127.0.0.1")),
      `${pattern} in ${JSON.stringify(a.problems)}`,
    );
  }
  const before = a.problems.length;
  const { socket, closed } = await stranger(t, a.port);
  socket.write("GET / HTTP/1.1\r\n\r\n");
  await closed;
  assert.equal(a.problems.length, before, "each cause is reported once");
});

it("a half-open handshake times out, and a connection over the limit evicts another", async (t) => {
  const a = await startNode(t, 1, { tuning: { handshakeTimeoutMs: 300, maxStrangers: 2, random: () => 0 } });
  const silent = [await stranger(t, a.port), await stranger(t, a.port)];
  silent[1]!.socket.write(Buffer.from([0, 0]));
  const third = await stranger(t, a.port);
  await silent[0]!.closed;
  assert.deepEqual(a.problems, []);
  await Promise.all([silent[1]!.closed, third.closed]);
  assert.match(a.problems[0]!, /did not complete the handshake/);
});

it("the request of an RPC client waits for a turn, and the message of a member does not", async (t) => {
  const hadTurn: boolean[] = [];
  const a = await startNode(t, 1, { secret });
  const b = await startNode(t, 2, { secret, onRpcCaller: () => hadTurn.push(turns.current !== null) });
  await connectPair(a, b);
  b.raft.push = () => hadTurn.push(turns.current !== null);
  await rpcRequest({ host: "127.0.0.1", port: b.port, secret, tls: null, timeoutMs: 10_000 }, { kind: "clusterInfo" });
  a.transport.sendRaft(heartbeat(1));
  await waitForTransport("the heartbeat", () => hadTurn.length === 2);
  assert.deepEqual(hadTurn, [true, false]);
});

it("the dialer reports a peer that stays silent or uses another protocol", async (t) => {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.on("error", () => undefined);
    if (sockets.length > 1) socket.write("SSH-2.0-OpenSSH_9.2\r\n");
  });
  const port = await freePort();
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  const a = await startNode(t, 1, { tuning: { handshakeTimeoutMs: 100 } });
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${port}` }]);
  await waitForTransport("both reports", () => a.problems.length >= 2);
  assert.match(a.problems[0]!, /did not complete the handshake/);
  assert.match(a.problems[1]!, /looks like SSH/);
  assert.deepEqual(a.disconnects, []);
});

it("onDisconnect comes once when a connected peer dies, not for failed dials, and again after it came back", async (t) => {
  const a = await startNode(t, 1);
  let b = await startNode(t, 2);
  await connectPair(a, b);
  for (let round = 1; round <= 2; round++) {
    await b.transport.stop();
    await waitForTransport("the disconnection", () => a.disconnects.length === round);
    assert.deepEqual(a.transport.connected(), []);
    b = await startNode(t, 2, { port: b.port });
    await connectPair(a, b);
    assert.equal(a.disconnects.length, round);
  }
  assert.deepEqual(a.connects, [2, 2, 2], "and onConnect for each of its lives");
  assert.deepEqual(a.problems, []);
  a.transport.sendRaft(heartbeat(7));
  await waitForTransport("messages to flow again", () => b.raft.length === 1);
});

/** Member 2 as far as the handshake goes, on a port of its own; what comes after it is up to `onFrame`. */
async function fakeMember(t: TestContext, onFrame: (socket: Socket) => void): Promise<number> {
  const server = createServer((socket) => {
    t.after(() => socket.destroy());
    socket.on("error", () => undefined);
    const acceptor = new Acceptor({ self: identity(2), secrets: [], check: () => undefined });
    let done = false;
    socket.on("data", (bytes) => {
      if (done) return onFrame(socket);
      const step = acceptor.receive(JSON.parse(bytes.toString("utf8", 4)));
      done = step.done;
      socket.write(encodeFrame(step.reply));
    });
  });
  t.after(() => server.close());
  const port = await freePort();
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
  return port;
}

/** Member 2's link to `node`, made by hand; `frame` follows the handshake. */
function linkOfMember(t: TestContext, node: TestNode, frame: object): Socket {
  const socket = connect({ host: "127.0.0.1", port: node.port });
  t.after(() => socket.destroy());
  const dialer = new Dialer({ self: identity(2), to: 1, secret: null, check: () => undefined });
  socket.write(encodeFrame(dialer.hello));
  socket.on("data", (bytes) => {
    const reply = dialer.receive(JSON.parse(bytes.toString("utf8", 4)));
    socket.write(encodeFrame(reply ?? frame));
  });
  return socket;
}

it("a copy of a member's machine is refused with a reason while the member is connected", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  await connectPair(a, b);
  /** @returns why it was refused; "": it was not */
  const copyOfB = async () => {
    const socket = connect({ host: "127.0.0.1", port: a.port, localAddress: "127.0.0.2" });
    t.after(() => socket.destroy());
    const dialer = new Dialer({ self: identity(2), to: 1, secret: null, check: () => undefined });
    socket.write(encodeFrame(dialer.hello));
    const [challenge] = await once(socket, "data");
    socket.write(encodeFrame(dialer.receive(JSON.parse(challenge.toString("utf8", 4))) ?? {}));
    const [outcome] = await once(socket, "data");
    return (JSON.parse(outcome.toString("utf8", 4)) as { why?: string }).why ?? "";
  };
  assert.match(await copyOfB(), /is connected from both 127\.0\.0\.1 and 127\.0\.0\.2: .* a copy/);
  assert.match(a.problems.join(), /is connected from both 127\.0\.0\.1 and/);
  assert.deepEqual(a.transport.connected(), [2]);
  await b.transport.stop();
  await waitForTransport("the disconnection", () => a.disconnects.length > 0);
  assert.equal(await copyOfB(), "", "nothing tells it from the member that has moved");
});

it("a frozen peer is disconnected after unanswered pings", async (t) => {
  const a = await startNode(t, 1, { tuning: { pingIntervalMs: 20, maxUnansweredPings: 3 } });
  // Its socket stays open.
  const port = await fakeMember(t, () => undefined);
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${port}` }]);
  await waitForTransport("the connection to be dropped", () => a.disconnects.length > 0);
  assert.equal(a.disconnects[0], 2);
});

it("an active peer is pinged occasionally, and a silent one on every tick", async (t) => {
  let beat = (): void => undefined;
  const repeat = (_everyMs: number, run: () => void) => {
    beat = run;
    return () => undefined;
  };
  const a = await startNode(t, 1, { repeat });
  let pings = 0;
  // One frame at a time: the test waits for each ping.
  const port = await fakeMember(t, (socket) => {
    pings += 1;
    socket.write(encodeFrame({ t: "pong" }));
  });
  const word = { t: "raft", message: { type: "Heartbeat", from: 2, to: 1, term: 1, commit: 0, round: 1 } };
  const talk = linkOfMember(t, a, word);
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${port}` }]);
  await waitForTransport("the connection", () => a.transport.connected().length === 1);

  for (let turn = 1; turn <= 8; turn++) {
    if (turn > 1) talk.write(encodeFrame(word));
    await waitForTransport("the message", () => a.raft.length === turn);
    beat();
    await waitForTransport("a ping for every fourth beat", () => pings === Math.floor(turn / 4));
  }
  // The beat above has counted it as heard; from now on it says nothing.
  for (let turn = 1; turn <= 3; turn++) {
    beat();
    await waitForTransport("the ping", () => pings === 2 + turn);
  }
});

it("a malformed frame of a member closes its link with a reason and never reaches the Raft node", async (t) => {
  const bad: ReadonlyArray<readonly [object, RegExp]> = [
    [{ t: "raft", message: { type: "Heartbeat", from: 3, to: 1, term: 1, commit: 0, round: 1 } }, /from 3 to 1/],
    [{ t: "raft", message: { type: "Heartbeat", from: 2, to: 1, term: -1, commit: 0, round: 1 } }, /malformed Raft/],
    [{ t: "raft", message: { type: "Nonsense", from: 2, to: 1, term: 1 } }, /malformed Raft/],
    [{ t: "app", message: { kind: "renew", token: { term: "1", index: 2 }, stampNs: "1" } }, /malformed message/],
    [{ t: "what" }, /unknown kind/],
  ];
  const a = await startNode(t, 1);
  for (const [frame, pattern] of bad) {
    const socket = linkOfMember(t, a, frame);
    await waitForTransport(`the refusal ${pattern}`, () => a.problems.some((text) => pattern.test(text)));
    await waitForTransport("the socket to close", () => socket.destroyed);
  }
  assert.deepEqual([a.raft, a.app], [[], []]);
});

it("an RPC client asks once, with the secret, and gets the answer on the same connection", async (t) => {
  const a = await startNode(t, 1, {
    secret,
    answer: async (request) => {
      if (request.kind === "command") throw new Error("it broke");
      return { ok: true, result: { clusterId: "c1" } };
    },
  });
  const at = { host: "127.0.0.1", port: a.port, tls: null, timeoutMs: 5000 };
  assert.deepEqual(await rpcRequest({ ...at, secret }, { kind: "clusterInfo" }), {
    ok: true,
    result: { clusterId: "c1" },
  });
  assert.deepEqual(await rpcRequest({ ...at, secret, clusterId: "c1" }, { kind: "command", command: "x", args: {} }), {
    ok: false,
    code: "internal",
    message: "it broke",
  });
  const ask = (options: object) => rpcRequest({ ...at, secret, ...options }, { kind: "clusterInfo" });
  await assert.rejects(ask({ clusterId: "c2" }), { code: "TRANSPORT_DENIED", message: /wants cluster "c2"/ });
  await assert.rejects(ask({ secret: null }), { code: "TRANSPORT_DENIED", message: /secret/ });
  await assert.rejects(ask({ secret: Buffer.from("no") }), { code: "TRANSPORT_DENIED" });
  await assert.rejects(ask({ port: await freePort() }), { code: "TRANSPORT_REFUSED", message: /nothing is listening/ });
});

it("an RPC client promptly reports a missing or unexpected listener", async (t) => {
  const sockets: Socket[] = [];
  let greeting: string | null = null;
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.on("error", () => undefined);
    if (greeting !== null) socket.write(greeting);
  });
  const port = await freePort();
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  const options = { host: "127.0.0.1", port, secret: null, tls: null, timeoutMs: 100 };
  await assert.rejects(rpcRequest(options, { kind: "clusterInfo" }), { code: "TRANSPORT_TIMEOUT" });
  greeting = "HTTP/1.1 400 Bad Request\r\n\r\n";
  await assert.rejects(rpcRequest({ ...options, timeoutMs: 5000 }, { kind: "clusterInfo" }), {
    code: "TRANSPORT_PROTOCOL",
    message: /HTTP/,
  });
});

it("a port in use is named together with its setting", async (t) => {
  const a = await startNode(t, 1);
  await assert.rejects(startNode(t, 2, { port: a.port }), {
    code: "TRANSPORT_PORT_IN_USE",
    message: new RegExp(`port ${a.port} .*pg_replica\\.raft_port`),
  });
});

it("accept errors are reported and are not fatal", async (t) => {
  const told: string[] = [];
  const [server] = await listen({
    addresses: "127.0.0.1",
    port: 0,
    setting: "pg_replica.raft_port",
    onSocket: (socket) => socket.destroy(),
    onProblem: (text) => told.push(text),
  });
  t.after(() => server?.close());
  for (const why of ["accept ENFILE", "accept ENOMEM"]) server?.emit("error", new Error(why));
  assert.deepEqual(told, ["port 0: accept ENFILE", "port 0: accept ENOMEM"]);
});

it("listen addresses read as PostgreSQL's: all, none, or a list", async (t) => {
  const all = await startNode(t, 1, { listenAddresses: "*" });
  const list = await startNode(t, 1, { listenAddresses: "127.0.0.1, 127.0.0.2" });
  const none = await startNode(t, 1, { listenAddresses: "" });
  const ask = (host: string, port: number) =>
    rpcRequest({ host, port, secret: null, tls: null, timeoutMs: 5000 }, { kind: "clusterInfo" });
  assert.equal((await ask("127.0.0.1", all.port)).ok, true);
  assert.equal((await ask("127.0.0.2", list.port)).ok, true);
  await assert.rejects(ask("127.0.0.1", none.port), { code: "TRANSPORT_REFUSED" });
});

it("removed members are disconnected without an event", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  await connectPair(a, b);
  a.transport.setPeers([]);
  await waitForTransport("b to see the disconnection", () => b.disconnects.length === 1);
  assert.deepEqual(a.disconnects, []);
  assert.deepEqual(a.transport.connected(), []);
});

it("createTransport sends nothing and fails nothing without connections", () => {
  const transport = createTransport({
    self: identity(1),
    listenAddresses: "",
    port: 1,
    credentials: () => ({ secrets: [], tls: null }),
    accepts: () => ({ ok: true }),
    reconnectMinMs: 1,
    reconnectMaxMs: 1,
    events: {
      onRaft: () => assert.fail(),
      onApp: () => assert.fail(),
      onRpc: () => assert.fail(),
      onDisconnect: () => assert.fail(),
      onProblem: () => assert.fail(),
    },
  });
  transport.sendRaft(heartbeat(1));
  assert.deepEqual(transport.connected(), []);
});

it("a command to join arrives with every field", async (t) => {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  await connectPair(a, b);
  const member = {
    name: "c",
    incarnation: "disk",
    address: "127.0.0.1:7400",
    dsn: "host=127.0.0.1",
    httpAddress: null,
    kind: "data" as const,
    tags: { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false },
  };
  const command = {
    type: "addMember" as const,
    atMs: 1,
    by: "a",
    systemIdentifier: "73",
    serverMajor: 15,
    member,
  };
  a.transport.sendApp(2, { kind: "propose", requestId: 1, command, term: 1 });
  await waitForTransport("the message", () => b.app.length === 1);
  assert.deepEqual(b.app[0]?.message, { kind: "propose", requestId: 1, command, term: 1 });
});

it("R38: a non-member gets its responses on the connection that it opened", async (t) => {
  const a = await startNode(t, 1);
  const b = await startNode(t, 2);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport("the stranger to connect", () => b.transport.connected().length === 1);
  b.transport.sendRaft({ type: "PreVote", from: 2, to: 1, term: 2, lastIndex: 1, lastTerm: 1 });
  await waitForTransport("the request", () => a.raft.length === 1);
  const answer: Message = { type: "PreVoteResponse", from: 1, to: 2, term: 1, granted: false, removedAt: 9 };
  a.transport.sendRaft(answer);
  await waitForTransport("the answer", () => b.raft.length === 1);
  assert.deepEqual(b.raft, [answer]);
  assert.deepEqual([a.problems, b.problems], [[], []]);
});
