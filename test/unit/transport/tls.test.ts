import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { connect } from "node:net";
import { it, type TestContext } from "node:test";
import { connect as connectTls } from "node:tls";
import { keyDigest, presented } from "../../../src/transport/credentials.js";
import { type PeerCredentials, rpcRequest, type TlsFiles } from "../../../src/transport/index.js";
import { decodePayload, encodePayload } from "../../../src/transport/payload.js";
import { Authority } from "../../certificates.js";
import { connectPair, identity, startNode, waitForTransport } from "./helpers.js";

function authority(t: TestContext): Authority {
  const made = new Authority();
  t.after(() => made.close());
  return made;
}

it("members with certificates of the cluster's CA connect, others and plain ones do not", async (t) => {
  const ours = authority(t);
  const a = await startNode(t, 1, { tls: ours.issue("DNS:n1") });
  const b = await startNode(t, 2, { tls: ours.issue("DNS:n2", "DNS:host.example") });
  await connectPair(a, b);
  a.transport.sendRaft({ type: "Heartbeat", from: 1, to: 2, term: 1, commit: 0, round: 1 });
  await waitForTransport("the message", () => b.raft.length === 1);

  const at = { host: "127.0.0.1", port: a.port, secret: null, timeoutMs: 5000 };
  assert.equal((await rpcRequest({ ...at, tls: ours.issue() }, { kind: "clusterInfo" })).ok, true);
  const foreign = authority(t).issue("DNS:n1");
  await assert.rejects(rpcRequest({ ...at, tls: foreign }, { kind: "clusterInfo" }), { name: "TransportError" });
  // It trusts our CA, but has no certificate of it.
  await assert.rejects(rpcRequest({ ...at, tls: { ...foreign, ca: ours.ca } }, { kind: "clusterInfo" }), {
    name: "TransportError",
  });
  await assert.rejects(rpcRequest({ ...at, tls: null }, { kind: "clusterInfo" }), { name: "TransportError" });
  assert.equal(a.rpcRequests.length, 1);
  assert.ok(a.problems.some((text) => /127\.0\.0\.1 failed the TLS handshake/.test(text)));

  const plain = await startNode(t, 3);
  plain.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  const stranger = await startNode(t, 4, { tls: foreign });
  stranger.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport(
    "both nodes to report the reason",
    () => plain.problems.length > 0 && stranger.problems.length > 0,
  );
  assert.deepEqual([...plain.transport.connected(), ...stranger.transport.connected()], []);
});

it("a peer that hangs up during the handshake is not suspected of having another CA", async (t) => {
  const a = await startNode(t, 1, { tls: authority(t).issue("DNS:n1") });
  // The beginning of a TLS record, as from a peer that has given up on a stalled agent.
  const socket = connect(a.port, "127.0.0.1").end(Buffer.concat([Buffer.from([22, 3, 1, 2, 0]), Buffer.alloc(64)]));
  t.after(() => socket.destroy());
  await waitForTransport("the report", () => a.problems.length > 0);
  assert.match(a.problems.join(), /failed the TLS handshake: it closed the connection$/);
});

it("a certificate of the CA authenticates only the node that it names, on both sides", async (t) => {
  const ours = authority(t);
  const a = await startNode(t, 1, { tls: ours.issue("DNS:n1") });
  for (const names of [["DNS:n3"], ["DNS:*"], ["IP:127.0.0.1"], [], ["DNS:x.n2"]]) {
    const known = a.problems.length;
    const impostor = await startNode(t, 2, { tls: ours.issue(...names) });
    impostor.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
    await waitForTransport(`the report for ${names}`, () =>
      impostor.problems.some((text) => /not issued for its name/.test(text)),
    );
    assert.ok(known > 0 || a.problems.some((text) => /"n2" \(id 2\)\) has a certificate/.test(text)));
    assert.deepEqual(impostor.transport.connected(), []);
    // Nor does a dialer take it for the node that it wanted.
    if (known === 0) {
      a.transport.setPeers([{ id: 2, address: `127.0.0.1:${impostor.port}` }]);
      await waitForTransport("the dialer's report", () =>
        a.problems.some((text) => /and its certificate was not/.test(text)),
      );
      a.transport.setPeers([]);
    }
    await impostor.transport.stop();
  }
  assert.deepEqual(a.transport.connected(), []);
});

it("with a list of keys, a certificate of the CA for another key is rejected on both sides", async (t) => {
  const ours = authority(t);
  const [first, second, third] = [ours.issue("DNS:n1"), ours.issue("DNS:n2"), ours.issue("DNS:n3")];
  const listed = [first, second].map(({ cert }) => keyDigest(new X509Certificate(cert)));
  let peerKeys: string[] | undefined;
  const a = await startNode(t, 1, { credentials: () => ({ secrets: [], tls: first, peerKeys }) });
  const b = await startNode(t, 2, { credentials: () => ({ secrets: [], tls: second, peerKeys: listed }) });
  const c = await startNode(t, 3, { tls: third });
  const addressOf = (id: number, { port }: typeof a) => ({ id, address: `127.0.0.1:${port}` });
  a.transport.setPeers([addressOf(2, b), addressOf(3, c)]);
  for (const other of [b, c]) other.transport.setPeers([addressOf(1, a)]);
  const isLinked = (id: number, other: typeof a) =>
    a.transport.roundTripMs(id) !== null && other.transport.roundTripMs(1) !== null;
  await waitForTransport("all links", () => isLinked(2, b) && isLinked(3, c));

  peerKeys = listed;
  a.transport.credentialsChanged();
  const isRejected = (failure: string | null) => /does not have the key/.test(failure ?? "");
  await waitForTransport(
    "both rejections",
    () => isRejected(a.transport.failure(3)) && isRejected(c.transport.failure(1)),
  );
  assert.deepEqual([a.transport.connected(), isLinked(2, b), b.problems], [[2], true, []]);
  const ask = ({ port }: typeof a, tls: TlsFiles) =>
    rpcRequest({ host: "127.0.0.1", port, secret: null, timeoutMs: 5000, tls, peerKeys }, { kind: "clusterInfo" });
  assert.equal((await ask(a, second)).ok, true);
  await assert.rejects(ask(a, ours.issue("DNS:n2")), /refused this node: .* does not have the key/);
  await assert.rejects(ask(c, second), /does not have the key/);
  assert.deepEqual(c.rpcRequests, []);
});

it("a name that begins with a dot matches no certificate", async (t) => {
  const ours = authority(t);
  const a = await startNode(t, 1, { tls: ours.issue("DNS:n1") });
  const self = { ...identity(2), name: ".evil" };
  const impostor = await startNode(t, 2, { self, tls: ours.issue("DNS:x.evil", "DNS:.evil") });
  impostor.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport("the refusal", () => impostor.problems.some((text) => /not issued for its name/.test(text)));
});

it("a joining node's certificate is compared with the name that it wants to have", async (t) => {
  const ours = authority(t);
  const asked: boolean[] = [];
  const a = await startNode(t, 1, {
    tls: ours.issue("DNS:n1"),
    onRpcCaller: ({ certifies }) => asked.push(certifies("n4"), certifies("n1"), certifies("")),
  });
  const at = { host: "127.0.0.1", port: a.port, secret: null, timeoutMs: 5000 };
  await rpcRequest({ ...at, tls: ours.issue("DNS:n4") }, { kind: "clusterInfo" });
  assert.deepEqual(asked, [true, false, false]);
});

it("TLS versions older than 1.3 are refused", async (t) => {
  const ours = authority(t);
  const a = await startNode(t, 1, { tls: ours.issue("DNS:n1") });
  const reach = (maxVersion: "TLSv1.2" | "TLSv1.3") =>
    new Promise<string>((resolve) => {
      const { cert, key, ca } = ours.issue("DNS:n2");
      const options = { host: "127.0.0.1", port: a.port, cert, key, ca, maxVersion, minVersion: maxVersion } as const;
      const socket = connectTls({ ...options, checkServerIdentity: () => undefined }, () => {
        resolve(socket.getProtocol() ?? "");
        socket.destroy();
      });
      socket.on("error", (error) => resolve(error.message));
    });
  assert.match(await reach("TLSv1.2"), /protocol version/);
  assert.equal(await reach("TLSv1.3"), "TLSv1.3");
});

it("the secret is replaced while the nodes are connected, and the old one is rejected afterwards", async (t) => {
  const [old, next] = [Buffer.from("the old secret of all"), Buffer.from("the new secret of all")];
  const held = new Map<number, PeerCredentials>();
  const credentials = (id: number) => () => held.get(id) ?? { secrets: [], tls: null };
  const give = (id: number, ...secrets: Buffer[]) => held.set(id, { secrets, tls: null });
  give(1, old);
  give(2, old);
  const a = await startNode(t, 1, { credentials: credentials(1) });
  const b = await startNode(t, 2, { credentials: credentials(2) });
  await connectPair(a, b);
  let round = 0;
  const talk = async () => {
    round += 1;
    const wanted = round;
    const heard = () => b.raft.some((message) => message.type === "Heartbeat" && message.round === wanted);
    await waitForTransport(`heartbeat ${wanted} to arrive`, () => {
      a.transport.sendRaft({ type: "Heartbeat", from: 1, to: 2, term: 1, commit: 0, round: wanted });
      return heard();
    });
  };
  const steps: ReadonlyArray<readonly Buffer[]> = [[old, next], [next, old], [next]];
  for (const secrets of steps) {
    for (const [id, node] of [
      [1, a],
      [2, b],
    ] as const) {
      give(id, ...secrets);
      node.transport.credentialsChanged();
      await talk();
    }
  }
  await waitForTransport(
    "both links",
    () => a.transport.connected().length === 1 && b.transport.connected().length === 1,
  );
  assert.deepEqual([a.disconnects, b.disconnects], [[], []], "neither side concludes that the other has ended");
  const at = { host: "127.0.0.1", port: a.port, tls: null, timeoutMs: 5000 };
  await assert.rejects(rpcRequest({ ...at, secret: old }, { kind: "clusterInfo" }), { code: "TRANSPORT_DENIED" });
  assert.equal((await rpcRequest({ ...at, secret: next }, { kind: "clusterInfo" })).ok, true);
  await a.transport.stop();
  await waitForTransport("a real disconnect to be reported", () => b.disconnects.length === 1);
});

it("certificates and the CA are replaced while the nodes are connected, and the old CA is rejected afterwards", async (t) => {
  const [old, next] = [authority(t), authority(t)];
  const held = new Map<number, TlsFiles>();
  const [oldCert, nextCert] = [
    new Map([1, 2].map((id) => [id, old.issue(`DNS:n${id}`)])),
    new Map([1, 2].map((id) => [id, next.issue(`DNS:n${id}`)])),
  ];
  const set = (id: number, from: Map<number, TlsFiles>, ca: string) =>
    held.set(id, { ...(from.get(id) as TlsFiles), ca });
  for (const id of [1, 2]) set(id, oldCert, old.ca);
  const credentials = (id: number) => () => ({ secrets: [], tls: held.get(id) ?? null });
  const a = await startNode(t, 1, { credentials: credentials(1) });
  const b = await startNode(t, 2, { credentials: credentials(2) });
  await connectPair(a, b);
  const both = `${old.ca}\n${next.ca}`;
  const steps = [
    [oldCert, both],
    [nextCert, both],
    [nextCert, next.ca],
  ] as const;
  for (const [from, ca] of steps) {
    for (const [id, node] of [
      [1, a],
      [2, b],
    ] as const) {
      set(id, from, ca);
      node.transport.credentialsChanged();
      await waitForTransport("both links", () => {
        return a.transport.roundTripMs(2) !== null && b.transport.roundTripMs(1) !== null;
      });
    }
  }
  const at = { host: "127.0.0.1", port: a.port, secret: null, timeoutMs: 5000 };
  assert.deepEqual([a.disconnects, b.disconnects], [[], []], "neither side concludes that the other has ended");
  const late = { ...old.issue("DNS:n2"), ca: next.ca };
  await assert.rejects(rpcRequest({ ...at, tls: late }, { kind: "clusterInfo" }), { name: "TransportError" });
  assert.equal((await rpcRequest({ ...at, tls: next.issue() }, { kind: "clusterInfo" })).ok, true);
});

for (const what of ["tls", "secret"] as const) {
  it(`members that gain the credential "${what}" stay connected, and in the end reject a peer without it`, async (t) => {
    const ours = authority(t);
    const secrets = [Buffer.from("the secret of this cluster")];
    const member = async (id: number) => {
      const last = { secrets, tls: ours.issue(`DNS:n${id}`) };
      const first = what === "tls" ? { secrets, tls: null } : { ...last, secrets: [] };
      const stages: PeerCredentials[] = [
        first,
        ...[false, true].map((isUsed) => ({ ...last, optional: { what, isUsed } })),
        last,
      ];
      const credentials = () => stages[0] ?? assert.fail();
      return { ...(await startNode(t, id, { credentials })), first, stages, credentials };
    };
    const [a, b] = [await member(1), await member(2)];
    const ask = (port: number, credentials: PeerCredentials) =>
      rpcRequest({ host: "127.0.0.1", port, timeoutMs: 30_000, ...presented(credentials) }, { kind: "clusterInfo" });
    await connectPair(a, b);
    for (const node of [a, b, b, a, a, b]) {
      const connects = [a.connects.length, b.connects.length];
      node.stages.shift();
      node.transport.credentialsChanged();
      await waitForTransport("new links", () => [a, b].every((one, at) => one.connects.length !== connects[at]));
      await connectPair(a, b);
      for (const [from, to] of [
        [a, b],
        [b, a],
      ] as const) {
        assert.equal((await ask(to.port, from.credentials())).ok, true);
        assert.equal(
          String(decodePayload(to.credentials(), "wal", encodePayload(from.credentials(), "wal", Buffer.from("row")))),
          "row",
        );
      }
      await assert.rejects(ask(node.port, { secrets: [], tls: null }), { name: "TransportError" });
    }
    await assert.rejects(ask(a.port, b.first), { name: "TransportError" });
  });
}
