import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { emptyNodeListener, runDiscover } from "../../../../src/cli/node/discover.js";
import { askPeers, refuseSecondCluster } from "../../../../src/cli/node/existing-cluster.js";
import { realTerminal } from "../../../../src/cli/output/terminal.js";
import { refuseFormerMember } from "../../../../src/cli/setup/former-cluster.js";
import { Authority } from "../../../certificates.js";
import { waitFor } from "../../../harness/wait.js";
import { freePort, startNode } from "../../transport/helpers.js";

const host = "127.0.0.1";
const secret = Buffer.from("0123456789abcdef0123456789abcdef");
const ask = (port: number, own: Uint8Array | null = secret) =>
  askPeers([{ name: "b", host, port }], { secret: own, tls: null }, "a");

test("init is refused if a peer belongs to a cluster, whatever its secret", async (t) => {
  const { port } = await startNode(t, 2, { secret });
  const cases = [
    [secret, /node "b" at 127\.0\.0\.1:\d+ already belongs to a cluster/],
    [Buffer.from("another secret, just as long as it"), /appears to belong to a cluster with other credentials/],
    [null, /appears to belong to a cluster with other credentials/],
  ] as const;
  for (const [own, message] of cases) {
    const answers = await ask(port, own);
    assert.throws(() => refuseSecondCluster(answers), { code: "cluster-exists", message });
  }
});

test("init proceeds if a peer is down, or is a proxy with nothing behind it", async (t) => {
  const proxyPort = await freePort();
  const proxy = createServer((socket) => socket.destroy()).listen(proxyPort, host);
  t.after(() => proxy.close());
  await once(proxy, "listening");
  const answers = [...(await ask(await freePort())), ...(await ask(proxyPort))];
  assert.deepEqual(
    answers.map(({ kind }) => kind),
    ["silent", "silent"],
  );
  refuseSecondCluster(answers);
});

test("discover lets the first node create a cluster only when every other node is empty", async (t) => {
  const ports = { a: await freePort(), b: await freePort(), c: await freePort() };
  const peers = Object.entries(ports).map(([name, port]) => `${name}=${host}:${port}`);
  const start = (nodeId: keyof typeof ports) => {
    const run = { printed: [] as string[], notes: [] as string[], isDone: false };
    const terminal = {
      ...realTerminal(),
      print: (text: string) => void run.printed.push(text),
      note: (text: string) => void run.notes.push(text),
    };
    const flags = { nodeId, peers: peers.join(), raftPort: ports[nodeId], listenAddresses: host };
    void runDiscover({ ...flags, first: nodeId === "a" }, terminal).then(() => (run.isDone = true));
    return run;
  };
  const [a, b] = [start("a"), start("b")];
  await waitFor("a to wait for c alone", () => /cluster\n {2}c: not ready yet at \S+$/.test(a.notes.at(-1) ?? ""));
  assert.equal(a.isDone, false);
  const c = start("c");
  await waitFor("a to finish", () => a.isDone);
  assert.deepEqual([a.printed, b.isDone, c.isDone], [[], false, false]);

  await startNode(t, 1, { port: ports.a });
  await waitFor("b and c to find the cluster", () => b.isDone && c.isDone);
  assert.deepEqual([b.printed, c.printed], [[`${host}:${ports.a}`], [`${host}:${ports.a}`]]);
});

test("a peer does not count as empty if another empty node answers at its address", async (t) => {
  const raftPort = await freePort();
  const listener = emptyNodeListener({ nodeId: "c", listenAddresses: host, raftPort }, { secret, tls: null });
  await listener.start();
  t.after(() => listener.stop());
  const [answer] = await ask(raftPort);
  assert.deepEqual([answer?.kind, answer?.detail], ["silent", `another node answers at ${host}:${raftPort}`]);
});

test("setup refuses to create a cluster on a machine that a member still dials", async (t) => {
  const authority = new Authority();
  t.after(() => authority.close());
  const port = await freePort();
  const member = await startNode(t, 2, { tls: authority.issue("DNS:n2") });
  member.transport.setPeers([{ id: 1, address: `${host}:${port}` }]);
  await assert.rejects(refuseFormerMember(port), { code: "cluster-exists", message: /dialed by 127\.0\.0\.1$/ });
});

test("setup ignores health checks on the Raft port", async (t) => {
  const port = await freePort();
  let connections = 0;
  const timer = setInterval(() => {
    const socket = connect({ host, port }, () => socket.end(connections++ % 2 ? "" : "GET / HTTP/1.0\r\n\r\n"));
    socket.on("error", () => undefined).resume();
  }, 50);
  t.after(() => clearInterval(timer));
  await refuseFormerMember(port);
  assert(connections >= 4);
});
