import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { hbaLines, type NodeFlags, nodeSettings } from "../../../../src/cli/node/node-options.js";
import {
  planJoinTls,
  planServerTls,
  upstreamWithTls,
  withTlsDsn,
  writeTlsFiles,
} from "../../../../src/cli/node/node-tls.js";
import { checkServerTls } from "../../../../src/postgres/checks/server-tls.js";
import { isPlaceholderFile } from "../../../../src/transport/pki.js";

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

test("a standby cluster requires TLS of an upstream on the network, unless the operator declines", () => {
  assert.equal(upstreamWithTls("host=east1,east2", node), "host=east1,east2 sslmode=require");
  for (const dsn of ["host=127.0.0.1", "host=east sslmode=disable", "host=east sslmode=verify-ca"])
    assert.equal(upstreamWithTls(dsn, node), dsn);
  assert.equal(upstreamWithTls("host=east", declining), "host=east");
});

const member = (name: string, host: string, more = "") => {
  return { id: 1, name, address: `${host}:7400`, dsn: `host=${host} ${more}`, alive: true };
};

test("a node joins with TLS if its cluster has it or is on loopback, and cannot decline what the cluster requires", () => {
  const secure = { members: [member("a", "10.0.0.1", "sslmode=require")], isFirstMembership: true };
  assert.equal(planJoinTls(node, secure).kind, "tls");
  assert.equal(planJoinTls(node, { ...secure, members: [member("a", "127.0.0.1")] }).kind, "tls");
  assert.throws(() => planJoinTls(declining, secure), { code: "no-tls", hint: /Omit --set ssl=off/ });
});

test("a cluster without TLS can replace and add nodes, but gains its second host only if the operator accepts that", () => {
  const moved = { members: [member("a", "10.0.0.1")], isFirstMembership: true };
  assert.throws(() => planJoinTls(node, moved), { code: "no-tls", hint: /pg_replica secure.*add --set ssl=off/ });
  assert.equal(planJoinTls(declining, moved).kind, "unchanged");
  assert.equal(planJoinTls(node, { ...moved, isFirstMembership: false }).kind, "plain");
  assert.equal(planJoinTls(node, { ...moved, members: [...moved.members, member("c", "10.0.0.3")] }).kind, "plain");
  assert.equal(
    planJoinTls(node, { ...moved, members: [member("a", "10.0.0.1", "sslmode=disable")] }).kind,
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
  return tls.settings;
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
