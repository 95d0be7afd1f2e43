import assert from "node:assert/strict";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { readContainer } from "../../../../src/cli/container/environment.js";
import {
  isFromOtherCluster,
  judgeArrival,
  readIdentity,
  recordIdentity,
} from "../../../../src/cli/container/kubernetes-origin.js";
import { judgeVolume, type Origin } from "../../../../src/cli/container/volume-origin.js";

const member: Origin = { nodeId: "a", host: "a.prod.svc", otherHosts: ["b.prod.svc"], hadPeers: true };
const single: Origin = { ...member, otherHosts: [], hadPeers: false };
const staging = "a=a.staging.svc,b=b.staging.svc";

function judge(origin: Origin, variables: Record<string, string>): string {
  const all = Object.entries({ NODE_ID: "a", JOIN_SECRET: "0123456789abcdef", ...variables });
  const environment = Object.fromEntries(all.map(([name, value]) => [`PG_REPLICA_${name}`, value]));
  return judgeVolume(origin, readContainer({ ...environment, PGDATA: "/data/node" }, ""), environment);
}

test("a volume waits in another namespace, under another node's name, or without its list of nodes", () => {
  assert.equal(judge(member, { PEERS: staging }), "unknown");
  assert.equal(judge(single, { PEERS: "a=a.staging.svc" }), "unknown");
  assert.equal(judge(member, { NODE_ID: "c", PEERS: "b=b.prod.svc,c=c.prod.svc" }), "unknown");
  assert.equal(judge(member, {}), "unknown");
});

test("a recreated container starts with a generated host name or a new IP address", () => {
  assert.equal(judge({ ...single, host: "0123abcd" }, {}), "same");
  assert.equal(judge({ ...single, host: "10.0.0.1" }, { HOST: "10.0.0.2" }), "same");
});

test("a new host name is a move if another member keeps its own, or a single node gets its first peers", () => {
  assert.equal(judge(member, { PEERS: "a=new,b=b.prod.svc" }), "moved");
  assert.equal(judge({ ...single, host: "0123abcd" }, { PEERS: "a,b" }), "moved");
});

test("the variables apply only to the destination that they name", () => {
  for (const [name, verdict] of Object.entries({ MOVED_TO: "moved", COPIED_TO: "copied" })) {
    for (const value of ["staging.svc", "x, a.staging.svc"])
      assert.equal(judge(member, { PEERS: staging, [name]: value }), verdict);
    for (const value of ["prod.svc", "svc", "ging.svc", "on"])
      assert.equal(judge(member, { PEERS: staging, [name]: value }), "unknown");
    assert.equal(judge(member, { PEERS: "a=a.prod.svc", [name]: "prod.svc" }), "same");
  }
});

test("a copy waits if it is also declared moved, or lists a member of its original", () => {
  const told = { COPIED_TO: "staging.svc" };
  assert.equal(judge(member, { ...told, PEERS: staging, MOVED_TO: "staging.svc" }), "unknown");
  assert.equal(judge(member, { ...told, PEERS: "a=a.staging.svc,b=b.prod.svc" }), "unknown");
});

test("a member that never had a list of nodes waits under another name or advertised address", () => {
  const joined = { ...member, hadPeers: false };
  const at = (address: string) => judgeVolume(joined, { plan: { nodeId: "a", address }, peers: [] }, {});
  assert.deepEqual([at("a.staging.svc"), at("0123456789ab")], ["unknown", "same"]);
  assert.equal(judge({ ...joined, host: "10.0.0.1" }, { HOST: "10.0.0.2" }), "unknown");
  assert.equal(judge({ ...joined, host: "10.0.0.1" }, { HOST: "10.0.0.2", MOVED_TO: "10.0.0.2" }), "moved");
});

test("a volume is from another Kubernetes cluster only if both the CA and the service account differ", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const pgdata = join(directory, "node");
  const identityOf = (authority: string, uid: string) => {
    const claims = JSON.stringify({ "kubernetes.io": { serviceaccount: { uid } } });
    writeFileSync(join(directory, "ca.crt"), authority);
    writeFileSync(join(directory, "token"), `header.${Buffer.from(claims).toString("base64url")}.signature`);
    return readIdentity(directory) ?? assert.fail();
  };
  assert.equal(readIdentity(directory), null);
  // The first start, a rotation of the CA, and another installation of the release.
  for (const identity of [identityOf("one", "1"), identityOf("two", "1"), identityOf("two", "2")]) {
    assert.equal(isFromOtherCluster(pgdata, identity), false);
    recordIdentity(pgdata, identity);
  }
  assert.equal(isFromOtherCluster(pgdata, identityOf("three", "3")), true);
});

test("a volume in another Kubernetes cluster accepts only an answer that names that cluster", () => {
  const name = "kubernetes-3f9c0a17b2e4";
  const verdictOf = (moved: string, copied: string) =>
    judgeArrival({ name, account: "1" }, { PG_REPLICA_MOVED_TO: moved, PG_REPLICA_COPIED_TO: copied });
  assert.deepEqual([verdictOf(name, ""), verdictOf("", name), verdictOf(name, name)], ["moved", "copied", "unknown"]);
  for (const earlier of ["", "prod.svc", "kubernetes-000000000000"]) assert.equal(verdictOf(earlier, ""), "unknown");
});

test("a token that the container may not read counts as none", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-"));
  t.after(() => rmSync(directory, { recursive: true }));
  chmodSync(directory, 0o755);
  writeFileSync(join(directory, "ca.crt"), "one");
  chmodSync(join(directory, "ca.crt"), 0o644);
  writeFileSync(join(directory, "token"), "", { mode: 0 });
  const own = process.geteuid?.() ?? 0;
  process.seteuid?.(own || "nobody");
  try {
    assert.equal(readIdentity(directory)?.account, null);
  } finally {
    process.seteuid?.(own);
  }
});
