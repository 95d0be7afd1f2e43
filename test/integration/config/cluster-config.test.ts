// The cluster configuration on real servers, through the CLI, SQL and HTTP.
// @postgres 14 16
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { appendFile, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import pg from "pg";
import { parse } from "yaml";
import type { ChangeRequest, ChangeResult } from "../../../src/agent/config/messages.js";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import { freshFindings } from "../../../src/cli/inspect/doctor.js";
import { own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { onOneVersion } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { command, pgReplica, psql } from "../../support/commands.js";
import { configureHttpToken } from "../../support/http-token.js";

const { scenario, cluster: running } = useCluster({ failoverTimeoutMs: 6000 });
const names = ["a", "b", "c"];
const pathOf = (node: string, file: string) => join(running().node(node).pgdata, file);
const agent = (node: string) => findAgent({ socket: running().node(node).socketPath });
const change = async (request: ChangeRequest, node = "b") =>
  (await (await agent(node)).call("configChange", request)) as ChangeResult;
const set = (parameters: object, node?: string) => change({ patch: { postgresql: { parameters } } }, node);
const problems = async (node: string) =>
  (await freshFindings(await agent(node))).map(({ problem }) => problem).join("\n");
const value = async (node: string, expression: string) =>
  (await ask<{ v: string }>(running(), node, `SELECT ${expression} AS v`))[0]?.v;
const setting = (node: string, name: string) => value(node, `current_setting('${name}')`);
const everywhere = (name: string) => Promise.all(names.map((node) => setting(node, name)));

async function cli(...args: string[]): Promise<string> {
  const { code, out, err } = await pgReplica(running(), "b", ...args);
  return `${code} ${out}\n${err}`;
}

async function waitForMatch(what: string, read: () => Promise<unknown>, pattern: RegExp): Promise<void> {
  const matches = async () => {
    const text = String(await read());
    return pattern.test(text) || text;
  };
  await waitFor(`${what} to match ${pattern}`, matches, 90_000);
}

const waitForNoFindings = () =>
  waitForMatch("the findings", async () => (await Promise.all(names.map(problems))).join(""), /^$/);

scenario(
  "drift is reported without opting in, and a switchover that would lock clients out is refused",
  async (cluster) => {
    await appendFile(pathOf("a", "pg_hba.conf"), "# caf\xe9\nhost app app 203.0.113.0/24 scram-sha-256\n", "latin1");
    await ask(cluster, "c", "ALTER SYSTEM SET statement_timeout = '1h'");
    // Spelling out a default is not drift.
    await ask(cluster, "c", "ALTER SYSTEM SET maintenance_work_mem = '65536kB'");
    for (const node of names) await value(node, "pg_reload_conf()");
    const listed = async () => (await cluster.node("a").view()).members.find(({ name }) => name === "c")?.problem;
    await waitForMatch(
      "the problem of c",
      listed,
      /rejects clients that the primary "a" admits.*differ from the primary "a": statement_timeout$/,
    );
    assert.match(await cli("switchover", "--dry-run"), /^2 .*would lock clients out.*config allow/s);

    const local = await readFile(pathOf("a", "pg_hba.conf"), "latin1");
    const allow = ["config", "allow", "203.0.113.0/24", "-U", "app", "-d", "app", "--yes"];
    assert.match(await cli(...allow), /^[1-9] .*need TLS.*add --no-ssl/s);
    assert.match(await cli(...allow, "--no-ssl"), /^0 .*applied on a, /s);
    assert.ok((await readFile(pathOf("a", "pg_hba.conf"), "latin1")).endsWith(local));
    assert.equal(await problems("b"), "");
    await (await agent("b")).call("preflight", {});

    const lines = (await readFile(pathOf("a", "pg_hba.conf"), "latin1")).split("\n");
    const copy = lines.lastIndexOf("host app app 203.0.113.0/24 scram-sha-256");
    const stillAdmits = new RegExp(
      `node "a": line ${copy + 1} of .* would still admit .* "host app app 203.0.113.0/24"`,
    );
    await assert.rejects(change({ document: {} }), { code: "invalid-config", message: stillAdmits });
    await change({ document: { postgresql: { pg_hba: ["host app app 203.0.113.0/24 reject"] } }, dry_run: true });
    await writeFile(pathOf("a", "pg_hba.conf"), lines.toSpliced(copy, 1).join("\n"), "latin1");
    await value("a", "pg_reload_conf()");
    await change({ document: {}, dry_run: true });
  },
);

scenario(
  "the order of precedence is ALTER SYSTEM, a node's override, the cluster's value, local files",
  async (cluster) => {
    await set({ work_mem: "5MB" });
    await appendFile(pathOf("a", "postgresql.conf"), "statement_timeout = '9h'");
    assert.match(await cli("config", "set", "Statement_Timeout=2h", "name=orders", "--yes"), /node "c": ALTER SYSTEM/);
    await value("c", "pg_replica.config_set('statement_timeout', '3h', 'b')");
    assert.deepEqual(await everywhere("statement_timeout"), ["2h", "3h", "1h"]);
    assert.match(await problems("c"), /overrides the cluster's value of statement_timeout/);
    await ask(cluster, "c", "ALTER SYSTEM RESET statement_timeout");
    await value("c", "pg_reload_conf()");
    await waitForNoFindings();
    assert.match(await cli("list"), /Cluster: orders/);
    await value("a", "pg_replica.config_unset('work_mem')");
    assert.deepEqual(await everywhere("work_mem"), ["4MB", "4MB", "4MB"]);
    await value("a", "pg_replica.config_rollback()");
    assert.deepEqual(await everywhere("work_mem"), ["5MB", "5MB", "5MB"]);
  },
);

scenario("an invalid change is rejected with its location and cause, and changes nothing", async (cluster) => {
  const snapshot = () => Promise.all([value("a", "pg_replica.config()"), readFile(pathOf("a", "pg_hba.conf"))]);
  const before = await snapshot();
  const cases: Array<[object, RegExp]> = [
    [{ parameters: { work_mme: 1 } }, /parameters.work_mme: .*unrecognized configuration parameter/],
    [{ parameters: { work_mem: "5 parsecs" } }, /invalid value.*Valid units/],
    [{ parameters: { max_connections: 2 } }, /reserved connections/],
    [{ parameters: { max_wal_senders: 1 } }, /at least 4/],
    [{ parameters: { block_size: 4096 } }, /cannot be set/],
    [{ parameters: { ssl: true } }, /server.crt|not supported/],
    [{ parameters: { session_preload_libraries: "missing" } }, /could not find library "missing"/],
    [{ parameters: { "pg_replica.synchronous": "maybe" } }, /async, quorum/],
    [{ parameters: { "pg_replica.synchronus": "quorum" } }, /unrecognized/],
    [{ pg_hba: ["local all x peer", "host all all all scram"] }, /pg_hba rule 2: .*authentication method "scram"/],
    [{ pg_hba: ["host replication all samenet reject"] }, /rule 1: .*lock out the replication login/],
    [{ pg_hba: ["host all +postgres 127.0.0.0/8 ident"] }, /rule 1: .*lock out the rewind login/],
    [{ pg_ident: ["map /( postgres"] }, /pg_ident rule 1: .*invalid regular expression/],
  ];
  for (const [postgresql, message] of cases) await assert.rejects(change({ patch: { postgresql } }), { message });
  await assert.rejects(
    change({ patch: { nodes: { future: { parameters: { jit: 7 } } } } }),
    /nodes.future.parameters.jit/,
  );
  // The nodes have the right password, so another password method locks nobody out.
  await change({ allow: { network: "127.0.0.1", method: "password" }, dry_run: true });
  const file = join(cluster.directory, "bad.yaml");
  await writeFile(file, "postgresql:\n  parameters:\n    jit: off\n    work_mem: lots\n");
  assert.match(
    await cli("config", "apply", file, "--dry-run"),
    /^2 .*bad.yaml line 4: postgresql.parameters.work_mem/s,
  );
  assert.deepEqual(await snapshot(), before);
});

scenario("values are stored verbatim, and secrets are hidden from public reads, history and logs", async (cluster) => {
  const text = "hunter2 é\\'\nwork_mem = '77MB'\r\n# $1 '";
  const result = await set({ "app.note": text, archive_cleanup_command: "true hunter2" });
  assert.deepEqual(await everywhere("app.note"), [text, text, text]);
  assert.equal(await setting("a", "work_mem"), "5MB");
  const { httpPort } = cluster.node("a");
  const log = await cluster.node("a").logTail(500);
  const shown = [
    result,
    log,
    await cluster.node("a").view(),
    await cli("config", "diff"),
    await ask(cluster, "a", "SELECT * FROM pg_replica.config_history()"),
  ];
  assert.doesNotMatch(await (await fetch(`http://127.0.0.1:${httpPort}/config`)).text(), /archive_cleanup_command/);
  for (const output of shown.map((one) => JSON.stringify(one))) {
    assert.match(output, /archive_cleanup_command/);
    assert.doesNotMatch(output, /hunter2/);
  }
  const file = join(cluster.directory, "cluster.yaml");
  await writeFile(file, (await pgReplica(cluster, "a", "config", "show")).out);
  assert.match(await cli("config", "apply", file, "--yes"), /^0 no changes/);
});

onOneVersion(scenario)("concurrent changes are merged unless they name a version", async () => {
  const results = await Promise.all(names.map((node) => set({ [`app.${node}`]: 1 }, node)));
  assert.equal(new Set(results.map(({ version }) => version)).size, 3);
  for (const node of names) assert.deepEqual(await everywhere(`app.${node}`), ["1", "1", "1"]);
  await assert.rejects(change({ document: {}, base: 1 }), { code: "config-conflict" });
});

onOneVersion(scenario)(
  "config_apply() replaces the document with one that import-patroni has converted",
  async (cluster) => {
    const file = join(cluster.directory, "patroni.yml");
    await writeFile(file, "postgresql:\n  parameters:\n    work_mem: 11MB\n");
    const converted = await command(cluster, "config", "import-patroni", file);
    assert.equal(converted.code, 0, converted.err);
    const document = pg.escapeLiteral(JSON.stringify(parse(converted.out)));
    await value("b", `pg_replica.config_apply(${document}, dry_run => true)`);
    assert.deepEqual(await everywhere("work_mem"), ["5MB", "5MB", "5MB"]);
    await assert.rejects(value("b", `pg_replica.config_apply(${document}, if_version => 1)`), /version/);
    await value("b", `pg_replica.config_apply(${document})`);
    assert.deepEqual(await everywhere("work_mem"), ["11MB", "11MB", "11MB"]);
    assert.doesNotMatch(String(await value("b", "pg_replica.config()::text")), /hunter2/);
    await value("b", "pg_replica.config_rollback()");
  },
);

scenario("existing SQL grants and HTTP tokens cannot change the configuration", async (cluster) => {
  await ask(cluster, "a", "CREATE ROLE operator IN ROLE pg_monitor");
  await ask(cluster, "a", "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_replica TO operator");
  for (const call of [
    "config()",
    "_call('createToken', '{}')",
    "config_set('jit', 'off')",
    `_call('configChange', '{"document": {}}')`,
  ]) {
    const { err } = await psql(
      cluster,
      cluster.nodeConnectionString("a"),
      `SET ROLE operator; SELECT pg_replica.${call}`,
    );
    assert.match(err, /must be superuser/);
  }
  const send = (method: string, token: string, body?: unknown) =>
    fetch(`http://127.0.0.1:${cluster.node("b").httpPort}/config`, {
      method,
      headers: { Authorization: `Bearer ${token}` },
      body: JSON.stringify(body),
    });
  const [ordinary, privileged] = [await configureHttpToken(cluster, "b"), "0123456789abcdef0123"];
  await writeFile(pathOf("b", "config-token"), privileged, { mode: 0o600 });
  own(pathOf("b", "config-token"));
  await value("b", "pg_replica.config_set('pg_replica.http_config_token_file', 'config-token', 'b')");
  await waitForMatch("GET /config", async () => (await send("GET", privileged)).text(), /hunter2/);

  const patch = { ttl: 7, postgresql: { parameters: { work_mem: "6MB" } } };
  assert.equal((await send("PATCH", ordinary, patch)).status, 403);
  const patched = await send("PATCH", privileged, patch);
  assert.deepEqual(await everywhere("work_mem"), ["6MB", "6MB", "6MB"]);
  await waitForMatch("the lease", async () => (await cluster.node("c").view()).leaseMs, /^7000$/);
  const echoed = await send("PUT", privileged, await patched.json());
  assert.deepEqual([echoed.status, echoed.headers.get("etag")], [200, patched.headers.get("etag")]);
  assert.equal((await send("PUT", privileged, await (await send("GET", ordinary)).json())).status, 400);
  assert.equal((await send("PATCH", privileged, { postgresql: { parameters: { jit: 7 } } })).status, 400);
});

onOneVersion(scenario)("a node that was down catches up, and an overwritten file is restored", async (cluster) => {
  await cluster.node("c").killHost();
  const { nodes } = await set({ work_mem: "7MB" });
  assert.equal(nodes.find(({ node }) => node === "c")?.state, "pending");
  cluster.node("c").startHost();
  await waitForMatch("work_mem", () => setting("c", "work_mem"), /^7MB$/);
  await writeFile(pathOf("c", "pg_replica.cluster.conf"), "");
  await value("c", "pg_reload_conf()");
  await waitForMatch("the file", () => readFile(pathOf("c", "pg_replica.cluster.conf")), /work_mem = '7MB'/);
});

scenario("a server that cannot start with new settings falls back, and the rollout stops", async (cluster) => {
  // The file exists, so only a start finds out that it is not a library.
  const { nodes } = await set({ shared_preload_libraries: pathOf("a", "PG_VERSION"), work_mem: "8MB" });
  assert.deepEqual(nodes[0]?.pending_restart, ["shared_preload_libraries"]);
  const startTimes = () => Promise.all(names.map((node) => value(node, "pg_postmaster_start_time()::text")));
  const before = await startTimes();
  assert.match(await cli("restart", "--rolling", "--yes"), /^1 .*could not start with the new settings/s);
  await cluster.waitForHealthy();
  const restarted = (await startTimes()).flatMap((time, index) => (time === before[index] ? [] : [names[index] ?? ""]));
  assert.equal(restarted.length, 1);
  assert.deepEqual(await everywhere("work_mem"), ["8MB", "8MB", "8MB"]);
  await assert.rejects(
    (await agent("a")).call("preflight", { restart: restarted[0] === "b" ? "c" : "b" }),
    /did not start/,
  );
  assert.match(await cli("doctor"), /operation \d+ \(rolling restart\) failed at step 1 of 3/);
  assert.match(await cli("operation", "cancel", "--yes"), /^0 .*was dismissed/s);
  assert.match(await cli("config", "rollback", "--yes"), /^0 /);
  await waitForNoFindings();
});
