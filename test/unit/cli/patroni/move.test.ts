// The decisions of `setup --from-patroni`.
// @tier release
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { apiAccessOf } from "../../../../src/cli/patroni/api.js";
import {
  type Cluster,
  describeCluster,
  type NamedMember,
  requireMovable,
  requireSupported,
  standInsOf,
} from "../../../../src/cli/patroni/assess.js";
import { inheritedVariables, readLocalConfig } from "../../../../src/cli/patroni/local-config.js";
import { ownPatch, quorumPatch } from "../../../../src/cli/patroni/patches.js";
import { readDynamicConfig, requireWriteAccess, vetoPromotions } from "../../../../src/cli/patroni/pause.js";
import { patroniArguments } from "../../../../src/cli/patroni/process.js";
import type { ServerFacts } from "../../../../src/cli/patroni/server-facts.js";
import { Entry } from "../../../../src/cli/patroni/source.js";
import { requireTurn } from "../../../../src/cli/patroni/survey.js";
import { memberSlot, type Takeover } from "../../../../src/cli/patroni/takeover.js";
import { withoutParameters } from "../../../../src/cli/setup/patroni-move.js";
import { unitOf } from "../../../../src/cli/setup/patroni-service.js";
import { patchDocument } from "../../../../src/control/config/input.js";
import { type ConfigDocument, nodeConfig } from "../../../../src/control/state/config.js";

function member(name: string, role: string, more: Partial<NamedMember> = {}): NamedMember {
  return { name, nodeId: name, role, state: "streaming", api_url: "", tags: {}, ...more };
}

function cluster(standbys: NamedMember[], server: Partial<ServerFacts>, tags: Record<string, string> = {}): Cluster {
  const nodes = Object.entries(tags).map(([name, text]) => [name, { parameters: { "pg_replica.tags": text } }]);
  return {
    primary: member("a", "leader"),
    standbys,
    document: { name: "shop", nodes: Object.fromEntries(nodes) },
    server: { slots: [], maxSlots: 10, list: "", rising: [], hasFewSenders: false, brokenLine: null, ...server },
  };
}

const [b, c, d] = [member("b", "sync_standby"), member("c", "replica"), member("d", "replica")];

test("Patroni is recognized however Python starts it, and no other program is", () => {
  assert.deepEqual(patroniArguments(["/usr/bin/python3", "/usr/bin/patroni", "a.yml"]), ["a.yml"]);
  assert.deepEqual(patroniArguments(["python3.11", "-u", "-m", "patroni"]), []);
  assert.deepEqual(patroniArguments(["/opt/bin/patroni", "/etc/patroni"]), ["/etc/patroni"]);
  for (const other of ["python3 /usr/bin/patronictl list", "less /etc/patroni", "sh -c patroni", ""])
    assert.equal(patroniArguments(other.split(" ")), null);
});

test("a directory's files are merged in order, and the environment overrides them", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "patroni-"));
  t.after(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "1.yml"), "name: x\nrestapi: {listen: '0.0.0.0:8008', certfile: /a.crt}\ntags: {a: 1}");
  writeFileSync(join(directory, "2.yaml"), "tags: {a: 2, b: 3}");
  writeFileSync(join(directory, "3.txt"), "tags: {a: 4}");
  const environment = {
    PATRONI_NAME: "a",
    PATRONI_RESTAPI_CONNECT_ADDRESS: "a:8009",
    PATRONI_RESTAPI_USERNAME: "api",
    PATRONI_RESTAPI_PASSWORD: "p",
    PATRONI_CTL_INSECURE: "true",
    PATRONI_SUPERUSER_PASSWORD: "s",
    PATRONI_POSTGRESQL_DATA_DIR: "/data",
    PATH: "/bin",
    WALG_S3_PREFIX: "s3://wal",
  };
  const config = readLocalConfig(directory, environment);
  const paths = ["name", "tags", "postgresql.data_dir", "postgresql.authentication.superuser.password"];
  assert.deepEqual(
    paths.map((path) => config.at(path).value),
    ["a", { a: "2", b: "3" }, "/data", "s"],
  );
  const { url, auth, isInsecure } = apiAccessOf(config);
  assert.deepEqual({ url, auth, isInsecure }, { url: "https://a:8009", auth: "api:p", isInsecure: true });
  assert.deepEqual(inheritedVariables(environment), { PATH: "/bin", WALG_S3_PREFIX: "s3://wal" });
  assert.equal(readLocalConfig("", { PATRONI_CONFIGURATION: "name: b" }).at("name").value, "b");
});

test("what would fail after Patroni has stopped is refused", () => {
  const entry = (value: object) => new Entry("", value);
  assert.throws(() => requireSupported(entry({}), entry({ standby_cluster: { host: "x" } })), /standby cluster/);
  assert.throws(() => requireSupported(entry({ citus: { group: "0" } }), entry({})), /Citus/);
  requireSupported(entry({}), entry({ standby_cluster: null }));
  const pending = member("c", "replica", { pending_restart: true });
  const cases: Array<[Cluster, RegExp]> = [
    [cluster([member("b", "replica", { state: "start failed" })], {}), /"b" is in state "start failed"/],
    [cluster([c], {}, { a: "nofailover" }), /primary "a" is tagged nofailover/],
    [cluster([c], { brokenLine: "line 3" }), /line 3 is invalid/],
    [cluster([c], { hasFewSenders: true }), /max_wal_senders is below 10/],
    [cluster([pending], { rising: ["max_connections"] }), /"c" needs a restart to change max_connections/],
    [cluster([c], { list: "*" }), /too few standbys/],
    [cluster([b, c], { list: "b" }, { b: "nofailover", c: "nosync" }), /too few standbys/],
  ];
  for (const [given, message] of cases) assert.throws(() => requireMovable(given), message);
  requireMovable(cluster([], { hasFewSenders: true }));
  requireMovable(cluster([pending], {}));
  requireMovable(cluster([c], { hasFewSenders: true, rising: ["max_wal_senders"] }));
  requireMovable(cluster([b, c], { list: "b" }, { c: "nosync" }));
});

test("a standby that is tagged nosync stands in only if no other can", () => {
  assert.deepEqual(standInsOf(cluster([b, c, d], { list: "b" }, { c: "nosync" })), ["d"]);
  assert.deepEqual(standInsOf(cluster([b, c], { list: "b" }, { c: "nosync" })), ["c"]);
  const quorum = ["b", "c"].map((name) => member(name, "quorum_standby"));
  assert.deepEqual(standInsOf(cluster([...quorum, d], { list: "ANY 1 (b,c)" }, { d: "nosync" })), []);
  assert.deepEqual(standInsOf(cluster([c, d], {})), []);
});

test("the plan for two nodes asks for a witness, and announces the second pause", () => {
  const { Failover, Commits } = describeCluster(cluster([b], { list: "b" }));
  assert.match(String(Failover), /Add a witness/);
  assert.match(String(Commits), /pause again/);
});

test("a member's slot is named as Patroni names it", () => {
  assert.equal(memberSlot("PG-1.shop é"), "pg_1_shopu0032u0233");
});

function standby(more: Partial<Takeover>): Takeover {
  const known = (name: string) => ({ name, nodeId: name, url: "", isPrimary: false });
  return {
    ...{ file: "", api: { url: "", isInsecure: false }, httpPort: 0, superuserDsn: "", variables: {}, isPaused: false },
    ...{
      self: known("b"),
      others: [known("c")],
      document: {},
      ownRules: {},
      synchronous: {},
      standIns: [],
      report: {},
    },
    ...more,
  };
}

test("a standby's own rules replace the shared ones on that node alone", () => {
  const [shared, own] = [["host all all all scram-sha-256"], ["host all reports 10.0.0.0/8 scram-sha-256"]];
  const current: ConfigDocument = { postgresql: { pg_hba: shared, parameters: { work_mem: "7MB" } } };
  const document = { nodes: { b: { parameters: { work_mem: "9MB" } } } };
  const next = patchDocument(current, ownPatch(current, standby({ document, ownRules: { pg_hba: own } }), ["a"]));
  assert.deepEqual(
    ["a", "b", "c"].map((name) => nodeConfig(next, name).pg_hba),
    [shared, own, shared],
  );
  assert.deepEqual(
    ["a", "b"].map((name) => nodeConfig(next, name).parameters.work_mem),
    ["7MB", "9MB"],
  );
  assert.deepEqual(patchDocument(current, ownPatch(current, standby({}), ["a"])), current);
});

test("the last standby replaces the strict rules of the move with Patroni's", () => {
  const current = { quorum: { strict: true } };
  const rules = (synchronous: Record<string, string>) =>
    patchDocument(current, quorumPatch(current, standby({ synchronous }), ["a", "b", "c"]) ?? {}).quorum;
  assert.equal(rules({ synchronous_mode: "quorum" }), undefined);
  assert.deepEqual(rules({ synchronous_mode: "on", synchronous_mode_strict: "on" }), { acks: 2, strict: true });
  assert.deepEqual(rules({}), { strict: true }, "these come from the operator's own synchronous_standby_names");
});

test("Patroni's unit is found, and refused if another service would stop with it", () => {
  const patroni = { pid: 20, parentPid: 10, uid: 0, file: "" };
  const listing = (own: string) => `MainPID=10\nId=cron.service\nBoundBy=x.service\n\n${own}\n`;
  assert.equal(unitOf(patroni, listing("MainPID=20\nId=db.service\nRequiredBy=multi-user.target")), "db.service");
  assert.equal(unitOf(patroni, listing("MainPID=10\nId=patroni@15-main.service\nBoundBy=")), "patroni@15-main.service");
  assert.equal(unitOf(patroni, listing("MainPID=0\nId=patroni.service")), undefined);
  for (const name of ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"]) {
    const own = `MainPID=20\nId=patroni.service\n${name}=db.target pgbouncer.service`;
    assert.throws(() => unitOf(patroni, listing(own)), /pgbouncer.service would stop together with patroni.service/);
  }
});

test("the cluster configuration does not bring back a directory that only Patroni's unit creates", () => {
  const parameters = { stats_temp_directory: "/run/postgresql/14-main.pg_stat_tmp", work_mem: "7MB" };
  const document = withoutParameters({ postgresql: { parameters }, nodes: { a: { parameters } } }, []);
  assert.deepEqual(nodeConfig(document, "a").parameters, { work_mem: "7MB" });
});

/** Answers a request that is not among `answers` with status 401. */
async function serveApi(t: TestContext, answers: Record<string, object>, patches: unknown[] = []) {
  const server = createServer(async (request, response) => {
    const { method, url } = request;
    if (method === "PATCH") patches.push(await json(request));
    const answer = answers[`${method} ${url}`];
    response.writeHead(answer ? 200 : 401).end(JSON.stringify(answer));
  });
  t.after(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, isInsecure: false };
}

test("the plan is refused if Patroni would refuse the pause", async (t) => {
  await assert.rejects(requireWriteAccess(await serveApi(t, { "GET /patroni": {} })), /PATCH .* status 401/);
  await requireWriteAccess(await serveApi(t, { "GET /patroni": {}, "PATCH /config": {} }));
});

test("the veto of promotions keeps the operator's script, is set once, and is not converted", async (t) => {
  for (const [own, vetoed] of [
    [{}, "false pg_replica"],
    [{ pre_promote: "/bin/fence --all" }, "false pg_replica /bin/fence --all"],
  ] as const) {
    const patches: unknown[] = [];
    await vetoPromotions(await serveApi(t, { "GET /config": { postgresql: own }, "PATCH /config": {} }, patches));
    const changed = { postgresql: { pre_promote: vetoed } };
    assert.deepEqual(patches, [changed]);
    const readOnly = await serveApi(t, { "GET /config": { ...changed, ttl: 30 } });
    await vetoPromotions(readOnly);
    assert.deepEqual(await readDynamicConfig(readOnly), { ttl: 30, postgresql: own });
  }
});

test("a standby does not move while Patroni runs a primary, but need not wait for a moved one's key to expire", async (t) => {
  const turnWith = async (answer: object) => {
    const leader = member("a", "leader", { api_url: (await serveApi(t, { "GET /patroni": answer })).url });
    return requireTurn(await serveApi(t, { "GET /cluster": { members: [leader, b] } }), "b");
  };
  await assert.rejects(turnWith({ role: "primary" }), /Patroni still runs the primary "a"/);
  await turnWith({ role: "primary", raft: {} });
});
