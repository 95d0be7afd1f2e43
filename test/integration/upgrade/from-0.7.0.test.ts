// A rolling upgrade from release 0.7.0, with failovers between the releases. The old release records differences and sets up proxies.
// @postgres installed
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { readFile, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import type { Report } from "../../../src/features/compare/cli/report.js";
import { proxySettingsFile, readProxySettings } from "../../../src/features/proxy/cli/directory/settings.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { collect, command, pgReplica } from "../../support/commands.js";
import { deadlineMs } from "../../support/slots.js";
import { lastUpgradedHost, testUpgradeFrom } from "./release-upgrade.js";

const archive = 'database "archive"';
const orders = 'table public.orders of database "postgres"';

let tokenFile: string;
let proxyPorts: string[];
/** What the old release has stored in proxy.json, and the URL that it has printed. */
let oldProxies: { directory: string; settings: unknown; url: string };

const { scenario } = testUpgradeFrom({
  version: "0.7.0",
  commit: "844287ba418d15546d7485dba0b798a758ad0b05",
  protocol: 4,
  // A vacuum would log the damaged table's pages, and replay would repair them.
  settings: { autovacuum: "off" },
  prepare: setUpProxies,
  // Not earlier: every node becomes the primary once, and while a suspect is the primary, no other node is rewound.
  prepareLastNode: recordDifferences,
  // Release 0.7.0 would choose the suspect as the next primary, and then refuse that choice.
  restartOptions: ["--candidate", "b"],
});

const oldRelease = (cluster: DemoCluster, ...args: string[]) =>
  collect(cluster.spawn([...args, "--socket", cluster.node("a").socketPath], "pipe", lastUpgradedHost()));

const proxySetup = (directory: string) => ["proxy", "setup", "--no-start", "--directory", directory];
const urlIn = (output: string) => /postgres(ql)?:\/\/\S+/.exec(output)?.[0] ?? assert.fail(`no URL in: ${output}`);

async function setUpProxies(cluster: DemoCluster): Promise<void> {
  const token = await oldRelease(cluster, "proxy", "token", "--user", cluster.user, "--dbname", "shop");
  assert.equal(token.code, 0, token.err);
  tokenFile = join(cluster.directory, "proxy.token");
  await writeFile(tokenFile, token.out);
  const [pooledPort, primaryPort, readPort] = await freePorts(3);
  proxyPorts = [`--pooled-port=${pooledPort}`, `--primary-port=${primaryPort}`, `--read-port=${readPort}`];
  const directory = join(cluster.directory, "old-proxies");
  const options = ["--token-file", tokenFile, "--address", "127.0.0.1", ...proxyPorts];
  const { code, out, err } = await oldRelease(cluster, ...proxySetup(directory), ...options);
  assert.equal(code, 0, err);
  const settings = JSON.parse(await readFile(proxySettingsFile(directory), "utf8"));
  assert.deepEqual([settings.isOwnAddress, settings.login], [true, { user: cluster.user, dbname: "shop" }]);
  oldProxies = { directory, settings, url: urlIn(out) };
}

/** The standby "a" loses a table's rows for good. Its old agent records that, but takes no part in a comparison. */
async function recordDifferences(cluster: DemoCluster): Promise<void> {
  const { primary } = await standing(cluster);
  const value = async (node: string, expression: string) =>
    String((await ask(cluster, node, `SELECT (${expression})::text AS value`))[0]?.value);
  await ask(cluster, primary, "CREATE DATABASE archive");
  // Frozen rows get no hint bits, so no later read logs their page.
  await ask(cluster, primary, "CREATE TABLE orders (id int); COPY orders FROM PROGRAM 'seq 100' (FREEZE)");
  await ask(cluster, primary, "CHECKPOINT");
  const isReplayed = `pg_last_wal_replay_lsn() >= '${await value(primary, "pg_current_wal_flush_lsn()")}'`;
  await waitFor("a to replay the checkpoint", async () => (await value("a", isReplayed)) === "true", deadlineMs);
  await ask(cluster, "a", "CHECKPOINT");

  const { pgdata } = cluster.node("a");
  await truncate(join(pgdata, await value(primary, "pg_relation_filepath('orders')")));
  const byOld = await oldRelease(cluster, "compare", "-d", "postgres", "-t", "orders");
  assert.equal(byOld.code, 1, byOld.out + byOld.err);
  assert.match(byOld.out, /runs another release of pg_replica/);
  // The primary has the new agent, but still the old library.
  const byNew = await pgReplica(cluster, primary, "compare", "-d", "postgres", "-t", "orders");
  assert.equal(byNew.code, 1, byNew.out + byNew.err);
  assert.match(byNew.out, /has not been restarted since pg_replica was upgraded/);

  const oldAgent = await findAgent({ socket: cluster.node("a").socketPath });
  const add = [
    { database: "archive", table: null },
    { database: "postgres", table: "public.orders" },
  ];
  await oldAgent.call("recordDifferences", { node: "a", add, clear: [] });
  await expectRecord(cluster, [archive, orders]);
}

/** Checks what `doctor` and the metric say about the record of "a", and that no other node has one. */
async function expectRecord(cluster: DemoCluster, subjects: readonly string[]): Promise<void> {
  const { out } = await pgReplica(cluster, "a", "doctor", "-f", "json");
  const { findings } = JSON.parse(out) as { findings: Diagnosis[] };
  const recorded = findings
    .filter(({ check }) => check === "compare")
    .flatMap(({ node, problem }) =>
      (problem.split(", in ")[1] ?? problem).split(", ").map((subject) => `${node}: ${subject}`),
    );
  assert.deepEqual(
    recorded.sort(),
    subjects.map((subject) => `a: ${subject}`),
  );
  const { address, httpPort } = cluster.node("a");
  const metrics = await (await fetch(`http://${address}:${httpPort}/metrics`)).text();
  assert.match(metrics, new RegExp(`^pg_replica_data_differences\\{.*\\} ${subjects.length}$`, "m"));
}

scenario("the differences that the old release recorded are shown, and prevent a switchover", async (cluster) => {
  await expectRecord(cluster, [archive, orders]);
  const { code, err } = await pgReplica(cluster, "b", "switchover", "--candidate", "a", "--yes");
  assert.equal(code, 2, err);
  assert.match(err, /"a" should not be the primary: .*public\.orders/);
});

scenario("a comparison clears only the old entry that it finds to be equal", async (cluster) => {
  const equal = await pgReplica(cluster, "b", "compare", "-d", "archive", "--node", "a");
  assert.equal(equal.code, 0, equal.out + equal.err);
  await expectRecord(cluster, [orders]);

  const { out } = await pgReplica(cluster, "b", "compare", "-d", "postgres", "-t", "orders", "-f", "json");
  const { differences } = JSON.parse(out) as Report;
  assert.deepEqual(
    differences.map(({ table, missing_rows, suspects }) => ({ table, missing_rows, suspects })),
    [{ table: "public.orders", missing_rows: 100, suspects: ["a"] }],
  );
});

scenario("reinit clears the rest of the old record", async (cluster) => {
  const { code, err } = await pgReplica(cluster, "b", "reinit", "a", "--yes", "--wait");
  assert.equal(code, 0, err);
  await cluster.waitForHealthy(deadlineMs);
  await expectRecord(cluster, []);
  assert.deepEqual(await ask(cluster, "a", "SELECT count(*)::int AS count FROM orders"), [{ count: 100 }]);
});

scenario("a repeated proxy setup keeps the old settings, and prints the same URL", async (cluster) => {
  const { directory, settings, url } = oldProxies;
  const { code, out, err } = await command(cluster, ...proxySetup(directory));
  assert.equal(code, 0, err);
  assert.equal(urlIn(out), url);
  assert.deepEqual(readProxySettings(directory), settings);
});

scenario("the old token gives a new directory the same URL", async (cluster) => {
  const options = ["--token-file", tokenFile, ...proxyPorts];
  const { code, out, err } = await command(cluster, ...proxySetup(join(cluster.directory, "new-proxies")), ...options);
  assert.equal(code, 0, err);
  assert.equal(urlIn(out), oldProxies.url);
});
