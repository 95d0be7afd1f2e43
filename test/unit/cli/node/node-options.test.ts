import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { requireSameArchitecture } from "../../../../src/cli/node/architecture.js";
import { type ClusterInfo, checkJoin, requireWholeSource } from "../../../../src/cli/node/join.js";
import {
  hbaLines,
  type NodeFlags,
  nodeSettings,
  requireReachable,
  stateDirectory,
} from "../../../../src/cli/node/node-options.js";
import {
  planJoinTls,
  planServerTls,
  upstreamWithTls,
  withChannelBinding,
  withTlsDsn,
  writeTlsFiles,
} from "../../../../src/cli/node/node-tls.js";
import { nodeId, parsePeers } from "../../../../src/cli/node/peers.js";
import { checkServerTls } from "../../../../src/postgres/checks/server-tls.js";
import { withRemoteTls } from "../../../../src/postgres/client/required-tls.js";
import { isPlaceholderFile } from "../../../../src/transport/pki.js";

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
  assert.throws(() => requireSameArchitecture("ARM", "x86_64", "upstream"), {
    message: /the upstream has ARM/,
    hint: /REINDEX.*--allow-other-architecture/,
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

const node: NodeFlags = {
  pgdata: "/data",
  nodeId: "b",
  port: 5433,
  raftPort: 7400,
  httpPort: 8008,
  listenAddresses: "*",
  failoverTimeoutMs: 3000,
  peers: "a=10.0.0.1:7400,b=10.0.0.2:7400",
  advertiseDsn: "host=10.0.0.2",
  set: {},
};
const declining = { ...node, set: { ssl: "off" } };

test("a node on the network advertises sslmode=require, unless the operator has decided", async () => {
  const cases: Array<[object, string, string]> = [
    [{}, "host=10.0.0.2 sslmode=require", "hostssl"],
    [{ advertiseDsn: undefined }, "host=10.0.0.2 port=5433 sslmode=require", "hostssl"],
    [{ advertiseDsn: "host=b sslmode=prefer" }, "host=b sslmode=require", "hostssl"],
    [{ advertiseDsn: "host=b sslmode=verify-full" }, "host=b sslmode=verify-full", "hostssl"],
    [{ advertiseDsn: "host=b service=own" }, "host=b service=own", "host"],
    [{ advertiseDsn: "host=b sslmode=disable" }, "host=b sslmode=disable", "host"],
    [declining, "host=10.0.0.2", "host"],
    [{ advertiseDsn: "host=localhost", peers: "b=127.0.0.1:7400" }, "host=localhost", "host"],
  ];
  for (const [options, dsn, type] of cases) {
    const flags = withTlsDsn({ ...node, ...options });
    assert.equal(nodeSettings(flags, true)["pg_replica.advertise_dsn"], dsn);
    for (const line of await hbaLines(flags, async () => [])) assert.equal(line.split(" ")[0], type, dsn);
  }
});

test("the shell's PGSSLMODE keeps sslmode=require out of the advertised string only if it is stricter", (t) => {
  const { env } = process;
  t.after(() => {
    process.env = env;
  });
  const advertised = ["require", "disable", "verify-full"].map((PGSSLMODE) => {
    process.env = { ...env, PGSSLMODE };
    return withTlsDsn(node).tlsDsn;
  });
  assert.deepEqual(advertised, ["host=10.0.0.2 sslmode=require", "host=10.0.0.2 sslmode=require", "host=10.0.0.2"]);
  // As in set-upstream.
  assert.equal(withRemoteTls("host=east"), "host=east");
});

test("channel binding is required only with sslmode=require, and not against the operator's choice", () => {
  const bound = (advertiseDsn: string) => withChannelBinding(withTlsDsn({ ...node, advertiseDsn })).tlsDsn;
  assert.equal(bound("host=b"), "host=b sslmode=require channel_binding=require");
  assert.equal(bound("host=b channel_binding=prefer"), "host=b channel_binding=prefer sslmode=require");
  for (const mode of ["disable", "verify-full"]) assert.equal(bound(`host=b sslmode=${mode}`), undefined);
});

test("a standby cluster requires TLS of an upstream on the network, unless the operator declines", () => {
  assert.equal(upstreamWithTls("host=east1,east2", node), "host=east1,east2 sslmode=require");
  for (const dsn of ["host=127.0.0.1", "host=east sslmode=disable", "host=east sslmode=verify-ca"])
    assert.equal(upstreamWithTls(dsn, node), dsn);
  assert.equal(upstreamWithTls("host=east", declining), "host=east");
});

const memberAt = (name: string, host: string, more = "") => {
  return { id: 1, name, address: `${host}:7400`, dsn: `host=${host} ${more}`, alive: true };
};

test("a node joins with TLS if its cluster has it or is on loopback, and cannot decline what the cluster requires", () => {
  const secure = { members: [memberAt("a", "10.0.0.1", "sslmode=require")], isFirstMembership: true };
  assert.equal(planJoinTls(node, secure).kind, "tls");
  assert.equal(planJoinTls(node, { ...secure, members: [memberAt("a", "127.0.0.1")] }).kind, "tls");
  assert.throws(() => planJoinTls(declining, secure), { code: "no-tls", hint: /Omit --set ssl=off/ });
});

test("a cluster without TLS can replace and add nodes, but gains its second host only if the operator accepts that", () => {
  const moved = { members: [memberAt("a", "10.0.0.1")], isFirstMembership: true };
  assert.throws(() => planJoinTls(node, moved), { code: "no-tls", hint: /pg_replica secure.*add --set ssl=off/ });
  assert.equal(planJoinTls(declining, moved).kind, "unchanged");
  assert.equal(planJoinTls(node, { ...moved, isFirstMembership: false }).kind, "plain");
  assert.equal(planJoinTls(node, { ...moved, members: [...moved.members, memberAt("c", "10.0.0.3")] }).kind, "plain");
  assert.equal(
    planJoinTls(node, { ...moved, members: [memberAt("a", "10.0.0.1", "sslmode=disable")] }).kind,
    "unchanged",
  );
});

function newDirectory(t: TestContext): string {
  const pgdata = mkdtempSync(join(tmpdir(), "node-tls-"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  return pgdata;
}

/** Returns the settings that are added, after checking that the server could start with them. */
async function enableTls(pgdata: string, present: Record<string, string>) {
  const tls = await planServerTls(withTlsDsn({ ...node, pgdata }), new Map(Object.entries(present)));
  writeTlsFiles(pgdata, tls);
  assert.deepEqual(await checkServerTls({ pgdata }, new Map(Object.entries({ ...present, ...tls.settings }))), []);
  const { "pg_replica.advertise_dsn": dsn, ...others } = tls.settings;
  assert.equal(dsn, "host=10.0.0.2 sslmode=require sslrootcert=/nonexistent");
  return others;
}

test("a server without a certificate gets a placeholder under the default names, which a clone keeps", async (t) => {
  const pgdata = newDirectory(t);
  assert.deepEqual(await enableTls(pgdata, {}), { ssl: "on" });
  const file = join(pgdata, "server.crt");
  const first = readFileSync(file, "utf8");
  assert.ok(await isPlaceholderFile(file));
  assert.doesNotMatch(first, /PRIVATE KEY/);
  assert.deepEqual(await enableTls(pgdata, {}), { ssl: "on" });
  assert.equal(readFileSync(file, "utf8"), first);
});

test("a server's own certificate stays, and no file is overwritten", async (t) => {
  const pgdata = newDirectory(t);
  const own = new Map(Object.entries({ ssl: "on", ssl_cert_file: "/etc/own.crt", ssl_key_file: "/etc/own.key" }));
  assert.deepEqual(await planServerTls(withTlsDsn({ ...node, pgdata }), own), { settings: {}, files: {} });

  writeFileSync(join(pgdata, "server.key"), "unusable");
  assert.deepEqual(await enableTls(pgdata, { ssl_ca_file: "missing" }), {
    ssl: "on",
    ssl_cert_file: "pg_replica.server.crt",
    ssl_key_file: "pg_replica.server.key",
    ssl_ca_file: "",
  });
  assert.equal(readFileSync(join(pgdata, "server.key"), "utf8"), "unusable");
});
