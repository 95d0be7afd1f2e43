// Nodes with the wrong name, database, version or secret get a specific error, and their files do not change.
// @long

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer as createHttp } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { createTransport } from "../../../src/transport/index.js";
import type { Transport } from "../../../src/transport/types.js";
import { own } from "../../harness/installation.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { isNotHttp } from "../../support/expected-errors.js";
import { BadNode, identityOf, listing, startCluster } from "./node.js";

describe("F15: bad input: node identity", () => {
  let cluster: DemoCluster;
  /** Of another database; never started. */
  let stranger: BadNode;
  const nodes: BadNode[] = [];
  const use = (node: BadNode): BadNode => {
    nodes.push(node);
    return node;
  };

  before(async () => {
    cluster = await startCluster();
    stranger = await BadNode.create(cluster, "stranger");
    await stranger.init();
  });
  after(async () => {
    await Promise.allSettled(nodes.map((node) => node.stop()));
    await cluster?.destroy();
  });

  const raftPortOfA = () => cluster.node("a").raftPort;
  const members = async () => (await cluster.node("a").view()).members.map(({ name, id }) => `${name} ${id}`);

  it("an invalid pg_replica.peers stops init, join and the server, with the cause", async () => {
    const node = await BadNode.create(cluster, "peers");
    const made = await node.pgReplica("init", ...node.options(), "--peers", "b@10.0.0.1:7400", "--auth", "trust");
    assert.equal(made.code, 2, made.text);
    assert.match(made.text, /"b@10\.0\.0\.1:7400": expected name=host:port/);
    const joined = await node.pgReplica("join", ...node.options(), "--from", "127.0.0.1:1", "--peers", "a=:7400");
    assert.equal(joined.code, 2, joined.text);
    assert.equal(existsSync(node.pgdata), false);

    const server = use(await BadNode.copyOf(stranger, "server", { "pg_replica.peers": "a=10.0.0.1" }));
    const before = listing(server.pgdata);
    const ran = await server.runServer();
    assert.equal(ran.code, 1, ran.text);
    assert.match(ran.text, /FATAL: .*invalid value for parameter "pg_replica\.peers": "a=10\.0\.0\.1"/);
    assert.match(ran.text, /DETAIL: .*The entry "a=10\.0\.0\.1" has no ":port" after the host\./);
    assert.match(ran.text, /HINT: .*Write "name=host:port,name=host:port"/);
    assert.deepEqual(listing(server.pgdata), before);
  });

  it("join refuses a running node's name before it creates any files", async () => {
    const node = await BadNode.create(cluster, "a");
    const before = await members();
    const twin = join(cluster.directory, "twin");
    const joined = await node.pgReplica("join", ...node.options(), "--from", `127.0.0.1:${raftPortOfA()}`, "-D", twin);
    assert.equal(joined.code, 2, joined.text);
    assert.match(joined.text, /node "a" is already running at 127\.0\.0\.1:\d+/);
    assert.match(joined.text, /hint: Choose another --node-id/);
    assert.equal(existsSync(twin), false);
    assert.deepEqual(await members(), before);
  });

  it("a server with a running node's name is registered only after it is renamed", async () => {
    const node = use(await BadNode.create(cluster, "b"));
    const joined = await node.join();
    assert.equal(joined.code, 0, joined.text);
    // As after a copy by other means than join: data of the cluster, no state yet.
    rmSync(node.stateDir, { recursive: true });
    node.set({ "pg_replica.node_id": "a", "pg_replica.peers": `seed=127.0.0.1:${raftPortOfA()}` });
    const before = await members();
    node.startHost();
    await node.waitForLog(
      /the cluster has not registered this node yet: 127\.0\.0\.1:\d+: node "a" is already running at 127\.0\.0\.1:\d+: give this node another pg_replica\.node_id/,
    );
    assert.deepEqual(await members(), before);
    await node.stop();
    rmSync(node.stateDir, { recursive: true });
    node.set({ "pg_replica.node_id": "b" });
    node.startHost();
    await node.waitForLog(/registered with cluster [0-9a-f-]+ as member 2/);
    await waitFor(
      "b to stream",
      async () =>
        (await cluster.node("a").view()).members.some(({ name, state }) => name === "b" && state === "streaming"),
      30_000,
    );
    // It stays: the cluster keeps its majority when one of the next nodes is stopped.
  });

  it("the agent refuses to start from a copy of another node's state directory", async () => {
    const original = use(await BadNode.create(cluster, "original"));
    const joined = await original.join();
    assert.equal(joined.code, 0, joined.text);
    original.startHost();
    await original.waitForLog(/registered with cluster/);
    await original.waitForLog(/agent .* of node original .* is up/);
    await original.stop();
    const copy = use(await BadNode.copyOf(original, "copy", { "pg_replica.node_id": "original" }));
    rmSync(copy.logFile, { force: true });
    original.startHost();
    const before = identityOf(copy);
    copy.startHost();
    const [reported] = await copy.waitForLog(/the agent cannot start: .*meta: this state directory is a copy.*/);
    assert.match(reported, /the original was inode \d+.*, but this one is inode \d+/);
    assert.match(reported, /create another node with "pg_replica join"/);
    await copy.waitForLog(/starting it again in \d+ ms/);
    await copy.stop();
    assert.deepEqual(identityOf(copy), before);
    await original.stop();
  });

  it("a server with a different system identifier is not registered, and logs both identifiers", async () => {
    const node = use(await BadNode.copyOf(stranger, "other"));
    const before = identityOf(node);
    const known = await members();
    node.startHost();
    const [reported] = await node.waitForLog(/the agent cannot start: this server has system identifier.*/);
    assert.match(
      reported,
      /system identifier \d{19}, but the cluster has \d{19}: it is not a copy of the cluster's database/,
    );
    assert.match(reported, /Run pg_replica join on an empty data directory/);
    await node.stop();
    assert.deepEqual(identityOf(node), before);
    assert.deepEqual(await members(), known);
  });

  it("a cluster of another major version is refused by join and by the agent", async () => {
    const node = use(await BadNode.copyOf(stranger, "major"));
    const systemIdentifier =
      identityOf(node)
        .join("\n")
        .match(/system identifier: *(\d+)/)?.[1] ?? "";
    const { port, transport } = await fakeCluster({
      clusterId: randomUUID(),
      systemIdentifier,
      serverMajor: 99,
      leaseMs: 3000,
      primary: { name: "z", dsn: "host=127.0.0.1 port=1" },
      token: null,
      members: [],
    });
    try {
      node.set({ "pg_replica.peers": `z=127.0.0.1:${port}`, "pg_replica.secret_file": "" });
      const before = identityOf(node);
      node.startHost();
      await node.waitForLog(
        /the agent cannot start: this server is PostgreSQL \d+, but the cluster runs PostgreSQL 99\. Physical replication needs the same major version on all nodes/,
      );
      await node.stop();
      assert.deepEqual(identityOf(node), before);

      const joining = await BadNode.create(cluster, "joining");
      const ran = await joining.pgReplica(
        ...["join", ...joining.options(), "--secret-file", "", "--from", `127.0.0.1:${port}`],
      );
      assert.equal(ran.code, 2, ran.text);
      assert.match(ran.text, /this host has PostgreSQL \d+, but the cluster runs 99/);
      assert.match(ran.text, /hint: Physical replication needs the same major version/);
      assert.equal(existsSync(joining.pgdata), false);
    } finally {
      await transport.stop();
    }
  });

  it("the agent and join report a peer address that belongs to an HTTP server", async () => {
    const http = createHttp((_request, response) => response.end("hello"));
    await new Promise<void>((resolve) => http.listen(0, "127.0.0.1", resolve));
    try {
      const { port } = http.address() as AddressInfo;
      const node = use(await BadNode.copyOf(stranger, "dials", { "pg_replica.peers": `z=127.0.0.1:${port}` }));
      const before = identityOf(node);
      node.startHost();
      await node.waitForLog(
        /belongs to no cluster yet and no peer knows one \(the peer at 127\.0\.0\.1:\d+ speaks another protocol: this looks like HTTP/,
      );
      await node.stop();
      assert.deepEqual(identityOf(node), before);
      const joining = await BadNode.create(cluster, "joins-http");
      const ran = await joining.pgReplica("join", ...joining.options(), "--from", `127.0.0.1:${port}`);
      assert.equal(ran.code, 1, ran.text);
      assert.match(ran.text, /the peer at 127\.0\.0\.1:\d+ speaks another protocol: this looks like HTTP/);
      assert.match(ran.text, /hint: Specify the host and Raft port of a running node/);
      assert.equal(existsSync(joining.pgdata), false);
    } finally {
      http.closeAllConnections();
      await new Promise((resolve) => http.close(resolve));
    }
  });

  it("repeated HTTP requests to the Raft port are logged once", async () => {
    for (let round = 0; round < 5; round++) {
      await assert.rejects(fetch(`http://127.0.0.1:${raftPortOfA()}/primary`), isNotHttp);
    }
    const isLogged = async () => /this looks like HTTP/.test(await cluster.node("a").logTail(1000));
    await waitFor("node a to log the request", isLogged);
    const log = await cluster.node("a").logTail(1000);
    const reported = log.match(/the peer at \S+ speaks another protocol: this looks like HTTP/g);
    assert.equal(reported?.length, 1, log);
  });

  it("a node with the wrong secret is rejected, and both sides log the cause", async () => {
    const secret = join(cluster.directory, "other-secret");
    writeFileSync(secret, "another secret of enough bytes\n", { mode: 0o600 });
    own(secret);
    const node = use(await BadNode.copyOf(stranger, "keyless", { "pg_replica.secret_file": secret }));
    const before = identityOf(node);
    node.startHost();
    await node.waitForLog(
      /127\.0\.0\.1:\d+ closed the connection during the handshake: it is not pg_replica, or has a different secret/,
    );
    await node.stop();
    assert.deepEqual(identityOf(node), before);
    await waitForText(
      () => cluster.node("a").logTail(1000),
      /the peer at 127\.0\.0\.1 \(which says it is client "[^"]*"\) does not know the cluster secret/,
    );
    const ran = await node.pgReplica("list", "--host", `127.0.0.1:${raftPortOfA()}`, "--secret-file", secret);
    assert.equal(ran.code, 1, ran.text);
    assert.match(ran.text, /a different secret/);
    assert.match(ran.text, /hint: Specify the cluster secret with --secret-file/);
    const without = await node.pgReplica("list", "--host", `127.0.0.1:${raftPortOfA()}`);
    // An unauthenticated peer is told no reason, so the command must supply the hint itself.
    assert.match(without.text, /closed the connection during the handshake.*a different secret/);
    assert.match(without.text, /hint: Specify the cluster secret with --secret-file/);
  });

  it("join uses the primary's value for a limit that is unset or lower", async () => {
    const low = use(await BadNode.create(cluster, "low"));
    // Below what initdb records: the first node has to start with them all the same.
    await low.init({
      max_connections: "30",
      max_worker_processes: "4",
      max_wal_senders: "12",
      "pg_replica.bootstrap": "on",
      "pg_replica.peers": "",
    });
    low.startHost();
    await low.waitForLog(/created cluster/);
    await waitFor("the new cluster's node to be open", () => listIncludes(low, '"phase": "steady"'), 60_000, 250);
    const high = use(await BadNode.create(cluster, "high"));
    const joined = await high.pgReplica(
      ...[
        "join",
        ...high.options({ max_connections: "20", "pg_replica.peers": "" }),
        ...["--peers", `low=127.0.0.1:${low.raftPort}`],
        "--from",
        `127.0.0.1:${low.raftPort}`,
      ],
    );
    assert.equal(joined.code, 0, joined.text);
    assert.match(joined.text, /max_connections = 30, as on the primary: 20 would have no effect/);
    const settings = readFileSync(join(high.pgdata, "pg_replica.conf"), "utf8");
    assert.match(settings, /^max_wal_senders = '12'$/m, "more would stop the others' replay once it is the primary");
    assert.match(joined.text, /warning: pg_replica\.conf on node "low" sets max_worker_processes, but is not cloned/);
    high.set({ "pg_replica.peers": `low=127.0.0.1:${low.raftPort}` });
    high.startHost();
    await waitFor("the joined node to stream", () => listIncludes(high, '"state": "streaming"'), 60_000, 250);
    await high.stop();
    await low.stop();
  });
});

async function listIncludes(node: BadNode, wanted: string): Promise<boolean | string> {
  const ran = await node.pgReplica("list", "--socket", node.socketPath, "--format", "json");
  if (ran.code !== 0) return ran.text;
  return ran.text.includes(wanted) || ran.text;
}

/** A peer that describes its cluster with `info`. */
async function fakeCluster(info: object): Promise<{ readonly port: number; readonly transport: Transport }> {
  const port = await freePort();
  const transport = createTransport({
    self: { clusterId: "fake", id: 1, name: "z", incarnation: "00" },
    listenAddresses: "127.0.0.1",
    port,
    credentials: () => ({ secrets: [], tls: null }),
    accepts: () => ({ ok: true }),
    reconnectMinMs: 100,
    reconnectMaxMs: 1000,
    events: {
      onRaft: () => undefined,
      onApp: () => undefined,
      onRpc: async () => ({ ok: true, result: info }),
      onDisconnect: () => undefined,
      onProblem: () => undefined,
    },
  });
  await transport.start();
  return { port, transport };
}
