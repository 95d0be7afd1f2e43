import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { systemStore } from "../../../../src/agent/adapters/system-store.js";
import type { IdentityOptions } from "../../../../src/agent/membership/bootstrap.js";
import {
  describeSelf,
  establishIdentity,
  founderId,
  requireReadableDsn,
} from "../../../../src/agent/membership/bootstrap.js";
import { Invitation } from "../../../../src/agent/membership/invitation.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import { splitAddress } from "../../../../src/control/diagnosis/view.js";
import type { Token } from "../../../../src/control/values/token.js";
import { formatStateDir, readMeta, writeMeta } from "../../../../src/storage/index.js";
import { rpcRequest } from "../../../../src/transport/index.js";
import { freePort, startNode } from "../../transport/helpers.js";
import { LogLines, waitForAgent } from "../fakes.js";

async function stateDir(t: TestContext): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), "pg_replica-identity-"));
  t.after(() => rm(dir, { recursive: true, force: true }));
  return join(dir, "state");
}

function config(dir: string, peerPort: number, change: Partial<AgentConfig> = {}): AgentConfig {
  return {
    nodeId: "b",
    peers: [{ name: "a", host: "127.0.0.1", port: peerPort }],
    raftPort: 7400,
    failoverTimeoutMs: 1000,
    httpPort: 0,
    bootstrap: false,
    advertiseDsn: "host=b",
    stateDir: dir,
    tags: { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false },
    server: { pgdata: "/data", versionNum: 150018, systemIdentifier: "7", port: 5432 },
    ...change,
  } as unknown as AgentConfig;
}

test("the advertised connection string uses the replication role if there is one", () => {
  const dsn = "host=b user=postgres passfile=/p";
  const toldWith = (change: Partial<AgentConfig>) =>
    describeSelf(config("/s", 7400, { advertiseDsn: dsn, ...change }), "i", "b").dsn;
  assert.equal(toldWith({}), dsn);
  assert.equal(toldWith({ replicationUser: "" }), dsn);
  assert.equal(toldWith({ replicationUser: "re pl" }), "host=b user='re pl' passfile=/p");
  assert.equal(toldWith({ advertiseDsn: "host=b password=secret user=u" }), "host=b user=u");
});

test("the error for an invalid connection string names the setting but not its value", () => {
  const refused = { code: "bad-dsn", message: /invalid pg_replica\.advertise_dsn/ };
  assert.throws(() => requireReadableDsn({ advertiseDsn: "host=b prot=5432" }), refused);
  requireReadableDsn({ advertiseDsn: "" });
});

const environment = (dir: string): IdentityOptions["env"] => ({
  clock: systemClock,
  store: systemStore(config(dir, 0)),
  randomUuid: () => crypto.randomUUID(),
  network: {
    hostname: () => "b",
    request: (address, request, timeoutMs, clusterId) =>
      rpcRequest({ ...splitAddress(address), secret: null, tls: null, timeoutMs, clusterId }, request),
  },
});
const members = [{ id: 1, name: "a", address: "127.0.0.1:1" }];

function clusterInfo(clusterId: string) {
  return { ok: true, result: { clusterId, systemIdentifier: "7", serverMajor: 15, members } } as const;
}

test("a node that stopped between its registration and its first log entry asks who its peers are", async (t) => {
  const dir = await stateDir(t);
  const peer = await startNode(t, 1, { answer: async () => clusterInfo("c1") });
  const meta = { format: 1, nodeName: "b", incarnation: "disk", clusterId: "c1", systemIdentifier: "7" } as const;
  await formatStateDir(dir, { ...meta, raftId: 0 });
  await writeMeta(dir, { ...meta, raftId: 4 });
  const log = new LogLines().logger;
  const ownMarker = () => Promise.reject(new Error("not asked for"));
  const found = await establishIdentity({
    invitation: new Invitation(),
    config: config(dir, peer.port),
    env: environment(dir),
    log,
    ownMarker,
  });
  t.after(() => found.storage.close());
  assert.deepEqual(found.knownPeers, members);
  assert.equal(found.meta.raftId, 4);
});

test("bootstrap creates a cluster from data that belongs to none", async (t) => {
  const dir = await stateDir(t);
  const settings = config(dir, await freePort(), { bootstrap: true });
  const log = new LogLines().logger;
  const found = await establishIdentity({
    invitation: new Invitation(),
    config: settings,
    env: environment(dir),
    log,
    ownMarker: async () => null,
  });
  t.after(() => found.storage.close());
  assert.equal(found.meta.raftId, founderId);
});

// Tests invariant data-founds-one-cluster.
test("bootstrap creates no second cluster from a member's data, even if no peer answers", async (t) => {
  const dir = await stateDir(t);
  const port = await freePort();
  const log = new LogLines();
  const marker: Token = { term: 1, index: 4 };
  const settings = config(dir, port, { bootstrap: true });
  const pending = establishIdentity({
    invitation: new Invitation(),
    config: settings,
    env: environment(dir),
    log: log.logger,
    ownMarker: async () => marker,
  });
  await waitForAgent("the node to wait for a peer", () => log.has("no peer knows one"));
  assert.ok(log.has("already belongs to a cluster (token 1.4)"));
  assert.equal(await readMeta(dir), null, "nothing is written");
  // The peer comes back: this node joins the cluster that its data belong to.
  await startNode(t, 1, {
    port,
    self: { clusterId: "c1", id: 1, name: "a", incarnation: "disk-a" },
    answer: async (request) => (request.kind === "register" ? { ok: true, result: { id: 5 } } : clusterInfo("c1")),
  });
  const found = await pending;
  t.after(() => found.storage.close());
  assert.equal(found.meta.clusterId, "c1");
  assert.equal(found.meta.raftId, 5);
});

test("bootstrap does not join a peer's cluster, which would overwrite the local data", async (t) => {
  const dir = await stateDir(t);
  const asked: string[] = [];
  const answer = async ({ kind }: { kind: string }) => {
    asked.push(kind);
    return clusterInfo("c1");
  };
  const peer = await startNode(t, 1, { answer });
  const log = new LogLines();
  const start = (change: Partial<AgentConfig> = {}) =>
    establishIdentity({
      invitation: new Invitation(),
      config: config(dir, peer.port, { bootstrap: true, ...change }),
      env: environment(dir),
      log: log.logger,
      ownMarker: async () => null,
    });
  const server = { ...config(dir, peer.port).server, systemIdentifier: "8" };
  await assert.rejects(start({ server }), { code: "wrong-system" });
  void start();
  await waitForAgent("the node to log why it stays out", () =>
    log.has("cluster c1; joining it would overwrite the data"),
  );
  assert.deepEqual(asked, ["clusterInfo", "clusterInfo"], "it does not register");
  assert.equal(await readMeta(dir), null, "nothing is written");
});
