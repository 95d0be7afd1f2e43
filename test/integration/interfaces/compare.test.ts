// `pg_replica compare` on a secured cluster: no false alarm under load, and each kind of difference is found and remembered.
// @common
// @postgres 13 15 18

import "../../support/features.js";
import assert from "node:assert/strict";
import { chmod, mkdir, readFile, rename, rm, rmdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import { headlinesOf, type Report } from "../../../src/features/compare/cli/report.js";
import { differencesFile, saveDifferences } from "../../../src/storage/differences.js";
import { own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { onOneVersion } from "../../harness/versions.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import * as data from "../../support/compared-data.js";

const { scenario, cluster: running } = useCluster({ failoverTimeoutMs: 6000, settings: { autovacuum: "off" } });

/** Leaves most of the CPU to the comparison. */
const pauseSql = "SELECT pg_sleep(0.04)";
const oddDatabase = `Odd "db" = 'x' é`;
const quoted = (name: string) => `"${name.replaceAll('"', '""')}"`;
const sql = (node: string, text: string, database = "postgres") => ask(running(), node, text, { database });

async function value(node: string, expression: string, database?: string): Promise<string> {
  const [row] = await sql(node, `SELECT (${expression})::text AS value`, database);
  return String(row?.value);
}

async function compare(node: string, ...args: string[]): Promise<Report & { code: number | null }> {
  const { code, out, err } = await pgReplica(running(), node, "compare", "-f", "json", ...args);
  assert(out.startsWith("{"), err);
  return { code, ...(JSON.parse(out) as Report) };
}

const gapsOf = (report: Report) => report.not_compared.filter(({ is_expected }) => !is_expected);

async function suspects(cluster: DemoCluster): Promise<Array<string | null>> {
  const { out } = await pgReplica(cluster, "a", "doctor", "-f", "json");
  const { findings } = JSON.parse(out) as { findings: Diagnosis[] };
  return findings.filter(({ check }) => check === "compare").map(({ node }) => node);
}

/** Waits until the standbys have replayed all changes of the primary "a", and writes them to every node's files. */
async function flush(): Promise<void> {
  await sql("a", "CHECKPOINT");
  const lsn = await value("a", "pg_current_wal_flush_lsn()");
  for (const node of ["b", "c"]) {
    await waitFor("replay", async () => (await value(node, `pg_last_wal_replay_lsn() >= '${lsn}'`)) === "true");
    await sql(node, "CHECKPOINT");
  }
}

function inSession<T>(node: string, database: string, use: Parameters<typeof withClient<T>>[1]): Promise<T> {
  return withClient({ ...serverConfig(running(), running().node(node)), database }, use);
}

/** Excuses the errors of the clients. */
let hasFailedOver = false;

async function underLoad<T>(primary: string, work: () => Promise<T>): Promise<T> {
  let isRunning = true;
  const clients = data.workload.map((statements) =>
    inSession(primary, "postgres", async (client) => {
      while (isRunning) {
        for (const statement of statements) await client.query(statement).then(() => client.query(pauseSql));
      }
    }).catch((error: unknown) => assert(hasFailedOver, String(error))),
  );
  return work().finally(() => {
    isRunning = false;
    return Promise.all(clients);
  });
}

function assertEqual(report: Report & { code: number | null }, standbys: readonly string[]): void {
  assert.deepEqual([report.differences, gapsOf(report), report.equal_nodes], [[], [], standbys]);
  assert.deepEqual([report.code, report.result], [0, "equal"]);
}

scenario(
  "equal nodes are equal under writes, DDL, vacuum and a failover, and omissions are listed",
  async (cluster) => {
    await sql("a", `CREATE DATABASE ${quoted(oddDatabase)} TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'`);
    await sql("a", `CREATE SCHEMA "s.1"; CREATE TABLE "s.1"."t $1 ""x" AS SELECT 1; ${data.templateSql}`, oddDatabase);
    await sql("a", "VACUUM copied", oddDatabase);
    await sql("a", `CREATE DATABASE latin TEMPLATE ${quoted(oddDatabase)}`);
    const renames = ["DATABASE latin", "TABLE copied"].map((what) => `EXECUTE E'ALTER ${what} RENAME TO caf\\351';`);
    await sql("a", `DO $$ BEGIN ${renames.join(" ")} END $$`, oddDatabase);
    await sql("a", data.workloadSchemaSql);
    await inSession("a", "postgres", async (client) => {
      for (const statement of data.maskGapsSql) await client.query(statement);
    });

    const report = await underLoad("a", async () => {
      const first = await compare("b");
      hasFailedOver = true;
      await cluster.node("a").killHost();
      return first;
    });
    assertEqual(report, ["b", "c"]);
    const omitted = report.not_compared.map(({ database, table }) => table ?? database);
    for (const name of ["public.scratch", "public.unmasked", "template0"]) assert(omitted.includes(name), name);

    const { name: successor } = await cluster.waitForPrimary(["b", "c"]);
    cluster.node("a").startHost();
    await cluster.waitForHealthy(60_000);
    hasFailedOver = false;
    const standbys = ["a", "b", "c"].filter((node) => node !== successor);
    assertEqual(await underLoad(successor, () => compare("a", "-d", "postgres")), standbys);
    const back = await pgReplica(cluster, "a", "switchover", "--candidate", "a", "--yes");
    assert.equal(back.code, 0, back.err);
    await cluster.waitForHealthy(60_000);

    // Nothing is too busy to be compared now.
    const tables = ["accounts", "cycling", "parts", "counters", 's.1.t $1 "x', "caf\\xe9"].flatMap((name) => [
      "-t",
      name,
    ]);
    const chosen = await compare("a", "-d", "postgres", "-d", oddDatabase, ...tables, "--exclude-table", "counters");
    assertEqual(chosen, ["b", "c"]);
    assert.deepEqual([chosen.tables, chosen.not_compared.map(({ table }) => table)], [4, ["public.counters"]]);
  },
);

onOneVersion(scenario)("a lagging standby and a locked table are listed, and are not called equal", async (cluster) => {
  const options = ["-d", "postgres", "-t", "accounts", "--timeout", "1"];
  await sql("c", "SELECT pg_wal_replay_pause()");
  await sql("a", "UPDATE accounts SET balance = 0");
  const lagging = await compare("a", ...options).finally(() => sql("c", "SELECT pg_wal_replay_resume()"));
  assert.deepEqual([lagging.code, lagging.result, lagging.equal_nodes], [1, "incomplete", ["b"]]);
  assert.match(gapsOf(lagging)[0]?.reason ?? "", /has not reached/);
  assertEqual(await compare("a", "-d", "postgres", "-t", "accounts"), ["b", "c"]);

  const locker = sql("a", "BEGIN; LOCK accounts; SELECT pg_sleep(600)").catch(() => null);
  const holder = "FROM pg_locks WHERE relation = 'accounts'::regclass AND mode = 'AccessExclusiveLock'";
  await waitFor("the lock", async () => (await value("a", `SELECT count(*) ${holder}`)) === "1");
  const locked = await compare("a", ...options, "--node", "b");
  await sql("a", `SELECT pg_terminate_backend(pid) ${holder}`);
  await locker;
  assert.deepEqual([locked.code, locked.equal_nodes, gapsOf(locked)[0]?.table], [1, [], "public.accounts"]);
  assert.match(gapsOf(locked)[0]?.reason ?? "", /lock timeout on node "a"/);
  assertEqual(await compare("a", "-d", "postgres", "-t", "accounts", "--node", "b"), ["b"]);

  for (const option of ["--node", "--database", "--table"]) {
    const { code, err } = await pgReplica(cluster, "a", "compare", "-d", "postgres", option, "nowhere");
    assert.equal(code, 2);
    assert.match(err, /"nowhere"/);
  }
});

onOneVersion(scenario)("a wait for one of many small tables holds no lock on the others", async () => {
  const creations = Array.from({ length: 40 }, (_, at) => `CREATE TABLE t${at} AS SELECT 1;`);
  await sql("a", "CREATE DATABASE tenants");
  await sql(
    "a",
    `${creations.join("")} CREATE TABLE whole () ; ${creations.map((_, at) => `ALTER TABLE t${at} INHERIT whole;`).join("")}`,
    "tenants",
  );
  const heldSql = `
    SELECT array_agg(relname || ' ' || granted) AS locks FROM pg_locks JOIN pg_class c ON c.oid = relation AND c.oid >= 16384
     WHERE pid IN (SELECT pid FROM pg_locks WHERE NOT granted)`;
  const report = await inSession("a", "tenants", async (client) => {
    await client.query("BEGIN; LOCK t20");
    const compared = compare("a", "-d", "tenants", "-t", "whole");
    let locks: string[] | null = null;
    const isWaiting = async () => {
      ({ locks } = (await client.query(heldSql)).rows[0]);
      return locks !== null;
    };
    await waitFor("the comparison to wait", isWaiting, 30_000, 10);
    assert.deepEqual(locks, ["t20 false"]);
    await client.query("COMMIT");
    return compared;
  });
  await sql("a", "DROP DATABASE tenants");
  assertEqual(report, ["b", "c"]);
  assert.equal(report.tables, 41);
});

scenario("a session that has rebuilt its cache of the catalogs reads them all", async () => {
  await sql("a", "CREATE DATABASE uncached");
  // No session can then read or write that cache, which a VACUUM of the catalogs only deletes for a moment.
  const cache = join(await directoryOf("a", "uncached"), "pg_internal.init");
  await rm(cache, { force: true });
  await mkdir(cache);
  const catalogs = ["pg_class", "pg_attribute", "pg_proc", "pg_type"].flatMap((name) => ["-t", name]);
  const report = await compare("a", "-d", "uncached", ...catalogs).finally(() => rmdir(cache));
  await sql("a", "DROP DATABASE uncached");
  assertEqual(report, ["b", "c"]);
  assert.deepEqual([report.tables, report.not_compared], [4, []]);
});

const nodes = ["a", "b", "c"];

async function dismiss(node: string, ...args: string[]): Promise<void> {
  const { code, err } = await pgReplica(running(), "a", "compare", "--dismiss", node, ...args);
  assert.equal(code, 0, err);
}

/** Makes the database "damaged", in which the schema that is named after a node has every kind of damage on that node. */
async function damageEveryNode(cluster: DemoCluster): Promise<void> {
  const inEachSchema = (statements: readonly string[]) =>
    inSession("a", "sound", async (client) => {
      for (const node of nodes) {
        await client.query(`CREATE SCHEMA IF NOT EXISTS ${node}; SET search_path = ${node}`);
        for (const statement of statements) await client.query(statement);
      }
    });
  const filesOf = (node: string) =>
    inSession("a", "sound", async (client) => {
      await client.query(`SET search_path = ${node}`);
      const numbers = data.damages.map(({ relation, fork = "" }) => `pg_relation_filenode(${relation}) || '${fork}'`);
      return (await client.query<{ files: string[] }>(`SELECT ARRAY[${numbers}] AS files`)).rows[0]?.files ?? [];
    });
  await sql("a", "CREATE DATABASE sound");
  await inEachSchema(data.earlierSql);
  await sql("a", "CHECKPOINT");
  const template = await directoryOf("a", "sound");
  const earlier = new Map<string, Buffer>();
  for (const node of nodes)
    for (const file of await filesOf(node)) earlier.set(file, await readFile(join(template, file)));
  await inEachSchema(data.laterSql);

  // No server has a page of a copied database in its buffers.
  const hasStrategies = Number(await value("a", "current_setting('server_version_num')")) >= 150000;
  await sql("a", `CREATE DATABASE damaged TEMPLATE sound ${hasStrategies ? "STRATEGY file_copy" : ""}`);
  await sql("a", "CREATE EXTENSION pageinspect");
  await flush();
  const checksumOf = async (page: Buffer) => Number(await value("a", `page_checksum('\\x${page.toString("hex")}', 0)`));
  for (const { name: node } of cluster.nodes) {
    const directory = await directoryOf(node, "damaged");
    for (const [index, file] of (await filesOf(node)).entries()) {
      const path = join(directory, file);
      await (data.damages[index]?.change?.(path, checksumOf) ?? writeFile(path, earlier.get(file) as Buffer));
    }
  }
}

async function directoryOf(node: string, database: string): Promise<string> {
  const oid = await value("a", `SELECT oid FROM pg_database WHERE datname = '${database}'`);
  return join(running().node(node).pgdata, "base", oid);
}

scenario("each kind of damaged page is blamed on the node that has it, and stays as it is", async (cluster) => {
  await damageEveryNode(cluster);
  const report = await compare("c", "-d", "damaged");
  assert.deepEqual([report.code, report.result], [2, "different"]);
  const found = headlinesOf(report).map(({ node, suspects, table, relation, kind, missing_rows, extra_rows }) => {
    const isToast = relation?.startsWith("pg_toast.");
    const name = isToast ? table : (relation ?? table);
    return `${node} ${suspects} ${name} ${kind} ${isToast && missing_rows > 0 ? "some" : missing_rows} ${extra_rows}`;
  });
  const expected = nodes.flatMap((node) => data.damages.map((damage) => `${node} ${node} ${node}.${damage.expected}`));
  assert.deepEqual(found.sort(), expected.sort());
  assert(gapsOf(report).every(({ table }) => table?.startsWith("a.")));
  const hinted = report.differences.find(({ table }) => table === "b.revived");
  assert.match(hinted?.error ?? "", /row \(0,1\) has a hint bit that contradicts the commit log/);

  // Had the comparison set a hint bit in the primary's outdated page, replay would have spread that page.
  const { out } = await pgReplica(cluster, "b", "compare", "-d", "damaged", "-t", "a.stale");
  assert.match(out, /^DIFFERENT the primary a, table a\.stale .*\n {2}Found: +3 missing rows, 2 extra rows\n/);
  assert.match(out, /on the standbys first.*pg_replica switchover --candidate b\n.*pg_replica reinit a /s);
  assert.equal(await value("b", "SELECT count(*) FROM a.stale", "damaged"), "101");
  await sql("a", "DROP DATABASE damaged");
  for (const node of nodes) await dismiss(node, "-d", "damaged");
  await waitFor("the dismissals", async () => (await suspects(cluster)).length === 0);
});

onOneVersion(scenario)("a database that one node cannot open is blamed on that node", async () => {
  for (const database of ["archive", "denied"]) await sql("a", `CREATE DATABASE ${database}`);
  await flush();
  for (const node of nodes) {
    const files = [
      join(await directoryOf(node, "archive"), "PG_VERSION"),
      join(await directoryOf(node, "sound"), "pg_filenode.map"),
    ];
    for (const file of files) await rename(file, `${file}.away`);
    const unreadable = join(await directoryOf(node, "denied"), "pg_filenode.map");
    await chmod(unreadable, 0);
    const report = await compare("a", "-d", "archive", "-d", "denied", "-d", "sound", "-t", "pg_am");
    await chmod(unreadable, 0o600);
    for (const file of files) await rename(`${file}.away`, file);
    assert.deepEqual(
      report.differences.map((one) => `${one.node} ${one.suspects} ${one.database} ${one.table} ${one.kind}`),
      ["archive", "denied", "sound"].map((database) => `${node} ${node} ${database} null unreadable`),
    );
  }
  for (const node of ["a", "c"]) await dismiss(node);
  await dismiss("b", "-d", "denied");
});

onOneVersion(scenario)("a wrong commit log is found, and a record lasts until it is cleared", async (cluster) => {
  await sql("a", "CREATE TABLE stale (i int)");
  const [row] = await sql("a", "INSERT INTO stale VALUES (1) RETURNING xmin::text");
  await flush();
  await cluster.node("b").stopHost();
  // The log has two bits for each transaction. Without them, it has not committed.
  const xid = Number(row?.xmin);
  const file = join(cluster.node("b").pgdata, "pg_xact", "0000");
  const log = await readFile(file);
  log.writeUInt8(log.readUInt8(xid >> 2) & ~(3 << (2 * (xid & 3))), xid >> 2);
  await writeFile(file, log);
  cluster.node("b").startHost();
  await cluster.waitForHealthy(60_000);
  const metrics = async () => (await fetch(`http://127.0.0.1:${cluster.node("b").httpPort}/metrics`)).text();
  await waitForText(metrics, /^pg_replica_data_differences\{.*\} 2$/m);

  const { differences, equal_nodes } = await compare("c", "-d", "postgres", "-d", "archive");
  const found = differences.map(({ table, missing_rows, groups, suspects }) => [table, missing_rows, groups, suspects]);
  assert.deepEqual([found, equal_nodes], [[["public.stale", 1, [["a", "c"], ["b"]], ["b"]]], ["c"]]);
  await dismiss("b", "-d", "sound");
  assert.match(await metrics(), /^pg_replica_data_differences\{.*\} 1$/m);
  assert.deepEqual(await suspects(cluster), ["b"]);
});

onOneVersion(scenario)("a switchover avoids the node that differs, and reinit clears its record", async (cluster) => {
  const refused = await pgReplica(cluster, "a", "switchover", "--candidate", "b", "--yes");
  assert.equal(refused.code, 2);
  assert.match(refused.err, /"b" should not be the primary: .*public\.stale/);

  // At this rate the comparison would take minutes, so it cannot end before the switchover does.
  const interrupted = compare("b", "-d", "postgres", "--max-rate", "64kB");
  const readers = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pg_replica compare'";
  // Its sessions are brief, and a new login for each look would be both slow and costly.
  await withClient(serverConfig(cluster, cluster.node("c")), (client) =>
    waitFor("the comparison", async () => (await client.query(readers)).rows[0].count !== "0", 30_000, 10),
  );
  const moved = await pgReplica(cluster, "c", "switchover", "--yes");
  assert.equal(moved.code, 0, moved.err);
  const report = await interrupted;
  assert.deepEqual(report.equal_nodes, []);
  assert(report.differences.every(({ node }) => node === "b"));
  assert.match(gapsOf(report).at(-1)?.reason ?? "", /the primary has changed/);
  await cluster.waitForHealthy(60_000);
  assert.equal((await standing(cluster)).primary, "c");
  assert.deepEqual(await suspects(cluster), ["b"]);

  const { code, err } = await pgReplica(cluster, "c", "reinit", "b", "--yes", "--wait");
  assert.equal(code, 0, err);
  await cluster.waitForHealthy(60_000);
  assert.deepEqual(await suspects(cluster), []);
  const pretty = await pgReplica(cluster, "b", "compare", "-d", "postgres");
  assert.equal(pretty.code, 0, pretty.out);
  assert.match(pretty.out, /with node c\. No difference on a, b\.$/);
});

onOneVersion(scenario)(
  "a failover avoids a node with a doubtful database, and a comparison clears it",
  async (cluster) => {
    const stateDir = join(cluster.node("a").pgdata, "pg_replica");
    await cluster.node("a").stopHost();
    await saveDifferences(stateDir, [{ database: "archive", table: null, isDoubt: true }]);
    own(differencesFile(stateDir));
    cluster.node("a").startHost();
    await cluster.waitForHealthy(60_000);
    const isKnownOn = async (node: string) =>
      (await cluster.node(node).view()).members.some(({ findings }) =>
        findings?.some(({ check }) => check === "compare"),
      );
    await waitFor("the record to be known", async () => (await isKnownOn("a")) && isKnownOn("b"));
    await cluster.node("c").killHost();
    assert.equal((await cluster.waitForPrimary(["a", "b"])).name, "b");
    await cluster.waitForHealthy(60_000, ["a", "b"]);
    assert.equal((await compare("b", "-d", "archive", "--node", "a")).code, 0);
    assert.deepEqual(await suspects(cluster), []);
    cluster.node("c").startHost();
  },
);

onOneVersion(scenario)("a doubt ends when its database is dropped, but not when it is renamed", async (cluster) => {
  const { primary } = await standing(cluster);
  const node = cluster.node(primary === "a" ? "b" : "a");
  const stateDir = join(node.pgdata, "pg_replica");
  const doubts = [];
  for (const database of ["dropped", "renamed"]) {
    await sql(primary, `CREATE DATABASE ${database} TEMPLATE template0`);
    const oid = Number(await value(primary, `SELECT oid FROM pg_database WHERE datname = '${database}'`));
    doubts.push({ database, table: null, isDoubt: true, oid });
  }
  await node.stopHost();
  await saveDifferences(stateDir, doubts);
  own(differencesFile(stateDir));
  node.startHost();
  await cluster.waitForHealthy(60_000);
  const list = async () => (await pgReplica(cluster, primary, "list")).out;

  await sql(primary, "ALTER DATABASE renamed RENAME TO kept");
  await sql(primary, "DROP DATABASE dropped");
  await waitForText(list, /may differ in database "renamed", because/);
  await sql(primary, "DROP DATABASE kept");
  await waitFor("the last doubt to end", async () => !(await list()).includes("may differ") || "it remains", 30_000);
});
