import assert from "node:assert/strict";
import { test } from "node:test";
import { requireSameArchitecture } from "../../../../src/cli/node/architecture.js";
import { type ClusterInfo, checkJoin, requireWholeSource } from "../../../../src/cli/node/join.js";
import {
  hbaLines,
  type NodeFlags,
  nodeSettings,
  requireReachable,
  stateDirectory,
} from "../../../../src/cli/node/node-options.js";
import { nodeId, parsePeers } from "../../../../src/cli/node/peers.js";

const flags: NodeFlags = {
  pgdata: "/data",
  nodeId: "a",
  port: 5432,
  raftPort: 7400,
  httpPort: 8008,
  listenAddresses: "*",
  failoverTimeoutMs: 3000,
  set: { shared_buffers: "32MB" },
};

test("the first node bootstraps, others do not, and --set wins", () => {
  assert.equal(nodeSettings(flags, true)["pg_replica.bootstrap"], "on");
  assert.equal(nodeSettings(flags, false)["pg_replica.bootstrap"], "off");
  const settings = nodeSettings({ ...flags, set: { max_wal_senders: "40" } }, true);
  assert.equal(settings.max_wal_senders, "40");
  assert.equal(settings.shared_preload_libraries, "pg_replica");
  assert.equal(settings["pg_replica.node_id"], "a");
});

test("peers are name=host:port, each name once", () => {
  assert.deepEqual(parsePeers("a=10.0.0.1:7400, b=[fd00::2]:7401"), [
    { name: "a", host: "10.0.0.1", port: 7400 },
    { name: "b", host: "fd00::2", port: 7401 },
  ]);
  for (const bad of ["a", "a=h", "a=h:0", "a=h:1,", "A=h:1", "a=fd00::2:7400", "a=h:1,a=i:2"]) {
    assert.throws(() => parsePeers(bad), /invalid entry/, bad);
  }
  assert.throws(() => nodeId("Bad Name"), /1 to 63/);
});

test("pg_hba.conf admits only the nodes, as the replication user", async () => {
  const flagsWithName = {
    ...flags,
    peers: "a=10.0.0.1:7400,b=db2.example:7400",
    advertiseDsn: "host=10.0.0.1 user=repl",
  };
  const lines = await hbaLines(flagsWithName, async (host) => [host === "db2.example" ? "10.0.0.2" : host]);
  assert.deepEqual(lines, [
    'host all "repl" 10.0.0.1/32 scram-sha-256',
    'host replication "repl" 10.0.0.1/32 scram-sha-256',
    'host all "repl" 10.0.0.2/32 scram-sha-256',
    'host replication "repl" 10.0.0.2/32 scram-sha-256',
    'host all "repl" "db2.example" scram-sha-256',
    'host replication "repl" "db2.example" scram-sha-256',
  ]);
  assert.match(
    (await hbaLines({ ...flags, superuser: "postgres", auth: "md5" }))[0] ?? "",
    /^host all "postgres" samenet md5$/,
  );
});

test("the state directory may be named relative to the data directory", () => {
  assert.equal(stateDirectory(flags), "/data/pg_replica");
  assert.equal(stateDirectory({ ...flags, set: { "pg_replica.state_dir": "x" } }), "/data/x");
  assert.equal(stateDirectory({ ...flags, set: { "pg_replica.state_dir": "/y" } }), "/y");
});

const info: ClusterInfo = {
  clusterId: "6b1c",
  systemIdentifier: "73",
  serverMajor: 15,
  leaseMs: 3000,
  token: "4.17",
  primary: { name: "a", dsn: "host=10.0.0.1" },
  members: [
    { id: 1, name: "a", address: "10.0.0.1:7400", dsn: "", alive: true },
    { id: 2, name: "b", address: "10.0.0.2:7400", dsn: "", alive: false },
  ],
};

test("join refuses another major version and the name of a running node", () => {
  assert.throws(() => checkJoin({ nodeId: "c" }, info, 16), /PostgreSQL 16, but the cluster runs 15/);
  assert.throws(() => checkJoin({ nodeId: "a" }, info, 15), /node "a" is already running at 10\.0\.0\.1:7400/);
  checkJoin({ nodeId: "b" }, info, 15);
  checkJoin({ nodeId: "c" }, info, 15);
});

test("join refuses another architecture only where indexes depend on it", () => {
  assert.throws(() => requireSameArchitecture("x86", "aarch64"), {
    message: /architecture ARM and the primary has x86/,
    hint: /--allow-other-architecture/,
  });
  for (const machine of ["x86_64", "i686"]) requireSameArchitecture("x86", machine);
  requireSameArchitecture(undefined, "aarch64");
});

test("join refuses to copy a node that lacks a volume", () => {
  const members = info.members.map((member) => ({ ...member, lacksVolume: member.name === "a" }));
  assert.throws(() => requireWholeSource("a", { ...info, members }), /node "a" lacks a volume/);
  requireWholeSource("b", { ...info, members });
});

test("join refuses a cluster that has none of the nodes in --peers", () => {
  const join = (peers: string) => checkJoin({ nodeId: "c", peers }, info, 15);
  assert.throws(() => join("x=10.0.0.8:7400,c=10.0.0.3:7400"), /has nodes a, b, but --peers lists x/);
  join("b=10.0.0.2:7400,x=10.0.0.8:7400");
  join("c=10.0.0.3:7400");
});

test("join refuses another member's address", () => {
  const [a, b] = info.members;
  assert.ok(a && b);
  const known = { ...info, members: [{ ...a, dsn: "host=10.0.0.1 user=x" }, b] };
  const join = (peers: string, advertiseDsn: string) => checkJoin({ nodeId: "c", peers, advertiseDsn }, known, 15);
  assert.throws(
    () => join("a=10.0.0.1:7400,c=10.0.0.2:7400", ""),
    /--peers lists node "c" at 10\.0\.0\.2:7400, the address of node "b"/,
  );
  assert.throws(
    () => join("", "host=10.0.0.1 port=5432"),
    /--advertise-dsn specifies 10\.0\.0\.1:5432, the address of node "a"/,
  );
  join("c=10.0.0.1:7401", "host=10.0.0.1 port=5433");
  checkJoin({ nodeId: "b", peers: "b=10.0.0.2:7400" }, known, 15);
});

test("loopback addresses are rejected in a cluster with several hosts", () => {
  const peers = "a=10.0.0.1:7400,b=10.0.0.2:7400";
  assert.throws(
    () => requireReachable({ peers, advertiseDsn: "host=localhost" }),
    /--advertise-dsn specifies localhost/,
  );
  assert.throws(
    () => requireReachable({ peers: `${peers},c=127.0.0.1:7400` }),
    /--peers lists node "c" at 127\.0\.0\.1/,
  );
  requireReachable({ peers, advertiseDsn: "host=10.0.0.1" });
  requireReachable({ peers: "a=127.0.0.1:7400,b=127.0.0.1:7401", advertiseDsn: "host=localhost" });
  requireReachable({ advertiseDsn: "host=localhost" });
});
