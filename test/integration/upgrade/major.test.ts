// @postgres 13
// @long
// Two major upgrades in a row of one cluster, in quorum mode and with a plain archive_command.
import assert from "node:assert/strict";
import {
  appendFileSync,
  existsSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { poolerPaths } from "../../../src/features/proxy/cli/directory/files.js";
import { poolerKeyDigest } from "../../../src/features/proxy/http/routes.js";
import { poolerKeyId } from "../../../src/features/proxy/state/keys.js";
import { dataMajor } from "../../../src/postgres/formats/versions.js";
import { TestPooler } from "../../clients/pooler.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica, psql } from "../../support/commands.js";
import {
  bindirOf,
  createTables,
  expectSameContents,
  underPgbench,
  verifyEachNode,
  waitUntilSettled,
} from "../../support/major-upgrade.js";
import { runUnitLine } from "../../support/unit-file.js";

const archive = temporaryDirectory();
const { cluster: shared } = useCluster({
  // Each check runs initdb on all three nodes at once, which can starve the agents of a busy machine.
  failoverTimeoutMs: 10_000,
  replicationUser: "replicator",
  settings: {
    "pg_replica.synchronous": "quorum",
    archive_mode: "on",
    archive_command: `cmp -s %p ${archive}/%f || { test ! -f ${archive}/%f && cp %p ${archive}/%f.tmp && mv ${archive}/%f.tmp ${archive}/%f; }`,
  },
});
after(() => rmSync(archive, { recursive: true, force: true }));
let publisher: Server | undefined;
after(() => publisher?.destroy());

async function upgrade(cluster: DemoCluster, to: number, ...options: string[]) {
  const args = [
    "upgrade",
    "--to",
    String(to),
    "--new-bindir",
    bindirOf(to),
    "--max-pause",
    "300",
    "--drain-timeout",
    "60",
  ];
  const { code, out, err } = await pgReplica(cluster, (await standing(cluster)).primary, ...args, ...options);
  return { code, text: `${out}\n${err}` };
}

let isIntact = true;
let poolerKey = "";

/** Each test builds on the one before, so there is no point in waiting for its result after a failure. */
function stage(name: string, body: (cluster: DemoCluster) => Promise<void>): void {
  test(name, async () => {
    assert(isIntact, "an earlier test has failed");
    isIntact = false;
    await shared().waitForHealthy();
    await body(shared());
    isIntact = true;
  });
}

const majors = (cluster: DemoCluster) => cluster.nodes.map(({ pgdata }) => dataMajor(pgdata));

stage(
  "the check names a standby's removed setting and a slot, and refuses to go on without consent",
  async (cluster) => {
    await createTables(cluster, 1);
    await ask(cluster, "a", "CREATE EXTENSION pg_stat_statements");
    await ask(cluster, "a", "CREATE SUBSCRIPTION disabled CONNECTION '' PUBLICATION p WITH (connect = false)");
    const b = cluster.node("b");
    await b.stopService();
    renameSync(join(b.pgdata, "pg_wal"), `${b.pgdata}-wal`);
    symlinkSync(`${b.pgdata}-wal`, join(b.pgdata, "pg_wal"));
    b.startHost();
    await waitUntilSettled(cluster);
    await ask(cluster, "a", "SELECT pg_create_physical_replication_slot('receiver')");

    const file = join(b.pgdata, "postgresql.conf");
    const original = readFileSync(file);
    appendFileSync(file, "operator_precedence_warning = off\n");
    const refused = await upgrade(cluster, 15, "--check", "--no-rehearsal");
    assert.equal(refused.code, 2, refused.text);
    assert.match(
      refused.text,
      /problem: b: PostgreSQL 15 rejects the configuration: .*"operator_precedence_warning" in file/,
    );
    assert.match(refused.text, /replication slot "receiver" would be lost/);
    writeFileSync(file, original);

    const unconfirmed = await upgrade(cluster, 15, "--yes");
    assert.equal(unconfirmed.code, 2, unconfirmed.text);
    assert.match(unconfirmed.text, /estimated pause: \d+ s.*Add --drop-slots/s);
    assert.equal((await cluster.node("a").view()).operations, undefined);
  },
);

stage(
  "under pgbench, a failed upgrade rolls back and the next one succeeds, without an error or a lost row",
  async (cluster) => {
    const accounts = (await ask(cluster, "b", "SELECT pg_relation_filepath('pgbench_accounts') AS path"))[0]?.path;
    const pooler = await TestPooler.start(cluster);
    const { key } = JSON.parse(readFileSync(poolerPaths(pooler.directory).controller, "utf8"));
    poolerKey = poolerKeyId(poolerKeyDigest(key));
    const unlogged = async () => (await ask(cluster, "a", "SELECT count(*)::int AS n FROM scratch"))[0]?.n;
    const options = ["--yes", "--drop-slots", "--no-rehearsal"];
    const load = await underPgbench(pooler, 20, async () => {
      await ask(cluster, "a", "CREATE VIEW obsolete AS SELECT pg_is_in_backup()");
      const failed = await upgrade(cluster, 15, ...options);
      assert.equal(failed.code, 1, failed.text);
      assert.match(failed.text, /rolled back.*pg_upgrade failed: .*pg_is_in_backup\(\) does not exist/s);
      await waitUntilSettled(cluster);
      assert.deepEqual(majors(cluster), [13, 13, 13]);
      assert.equal(await unlogged(), 1000);
      const kept = `SELECT has_function_privilege('replicator', 'pg_start_backup(text, boolean, boolean)', 'EXECUTE') AS grant,
      EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'receiver') AS slot`;
      assert.deepEqual(await ask(cluster, "a", kept), [{ grant: true, slot: true }]);

      await ask(cluster, "a", "DROP VIEW obsolete");
      const upgraded = await upgrade(cluster, 15, ...options);
      assert.equal(upgraded.code, 0, upgraded.text);
      assert.match(upgraded.text, /updated extension pg_stat_statements/);
      assert.doesNotMatch(upgraded.text, /warning: (?!the pause may last)|cloned again/);
      const greeting = await psql(
        cluster,
        `host=127.0.0.1 port=${pooler.port} user=postgres`,
        "\\echo :SERVER_VERSION_NAME",
      );
      assert.match(greeting.out, /^15\./, greeting.err);
    }).finally(() => pooler.stop());
    assert.deepEqual({ clientErrors: load.clientErrors, lost: load.lost }, { clientErrors: 0, lost: 0 }, load.output);

    assert.equal(await unlogged(), 1000);
    assert.notDeepEqual(await ask(cluster, "a", "SELECT FROM pg_stats WHERE tablename = 'pgbench_accounts'"), []);
    await waitUntilSettled(cluster);
    assert.deepEqual(majors(cluster), [15, 15, 15]);
    const b = cluster.node("b");
    assert.doesNotMatch(await b.logTail(Number.MAX_SAFE_INTEGER), /copying everything/);
    await waitFor("b to remove the old version's files", () => !existsSync(join(b.pgdata, accounts)));
    assert.equal(readlinkSync(join(b.pgdata, "pg_wal")), `${b.pgdata}-wal`);
    const service = { PGDATA: b.pgdata, PGBIN: "/uninstalled", CONFIG_OPTION: "" };
    assert.match(await runUnitLine("ExecStart", service, "-C", "server_version"), /^15\./);
    const renamed = join(cluster.directory, "postgresql.conf");
    writeFileSync(`${renamed}.active`, "cluster_name = renamed\n");
    const adopted = { ...service, CONFIG_OPTION: `--config-file=${renamed}` };
    assert.match(await runUnitLine("ExecStart", adopted, "-C", "cluster_name"), /^renamed/);
  },
);

stage("each upgraded node can be the primary, and the archive accepts every new timeline", async (cluster) => {
  await verifyEachNode(cluster, 15);
  const { primary, timeline } = await standing(cluster);
  const history = `${timeline.toString(16).toUpperCase().padStart(8, "0")}.history`;
  const isArchived = () => existsSync(join(archive, history)) && readFileSync(join(archive, history), "utf8");
  await waitFor("the newest history to reach the archive", () => /major upgrade/.test(isArchived() || ""));
  // The pooler of the previous test has stopped for good, which is an error until its key is revoked.
  const revoked = await pgReplica(cluster, primary, "proxy", "revoke", poolerKey);
  assert.equal(revoked.code, 0, revoked.err);
  const isReady = async () => {
    const { code, out } = await pgReplica(cluster, primary, "doctor");
    return code === 0 || out;
  };
  await waitFor("doctor to find no problem", isReady);
});

/** Has a standby's query hold up its replay without a time limit. */
async function blockReplay(cluster: DemoCluster, primary: string, standby: string): Promise<void> {
  await ask(cluster, standby, "ALTER SYSTEM SET max_standby_streaming_delay = -1");
  await ask(cluster, standby, "SELECT pg_reload_conf()");
  void psql(cluster, cluster.nodeConnectionString(standby), "SELECT pg_sleep(3600) FROM pgbench_branches").catch(
    () => undefined,
  );
  const sleepers = () => ask(cluster, standby, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
  await waitFor("the report to run", async () => (await sleepers()).length > 0);
  await ask(cluster, primary, "ALTER TABLE pgbench_branches ALTER filler DROP NOT NULL");
}

stage(
  "an upgrade carries a subscription and a standby with a long query, and an absent node is cloned on its return",
  async (cluster) => {
    const { primary } = await standing(cluster);
    const absent = cluster.nodes.find(({ name }) => name !== primary) ?? assert.fail();
    const contents = await expectSameContents(cluster);
    publisher = new Server(await findPlace({ name: "publisher" }));
    await (await publisher.initdb([], { wal_level: "logical" })).start();
    await publisher.query("CREATE TABLE feed AS SELECT 1 AS n; CREATE PUBLICATION p FOR TABLE feed");
    await ask(cluster, primary, "CREATE TABLE feed (n int)");
    await ask(
      cluster,
      primary,
      `CREATE SUBSCRIPTION "it's" CONNECTION $$${publisher.dsn}$$ PUBLICATION p WITH (slot_name = s)`,
    );
    const onPrimary = async (sql: string) => (await ask(cluster, (await standing(cluster)).primary, sql))[0]?.value;
    const hasRows = async (rows: string) =>
      (await onPrimary("SELECT array_agg(n ORDER BY n)::text AS value FROM feed")) === rows;
    await waitFor("the initial copy", () => onPrimary("SELECT srsubstate = 'r' AS value FROM pg_subscription_rel"));
    await publisher.query("INSERT INTO feed VALUES (2)");
    await waitFor("the subscription to stream", () => hasRows("{1,2}"));
    const position = await onPrimary("SELECT remote_lsn AS value FROM pg_replication_origin_status");
    await absent.stopHost();
    await blockReplay(cluster, primary, cluster.nodes.findLast(({ name }) => name !== primary)?.name ?? assert.fail());
    const upgraded = await upgrade(cluster, 18, "--yes", "--allow-reclone", "--no-rehearsal");
    assert.equal(upgraded.code, 0, upgraded.text);
    assert.match(upgraded.text, new RegExp(`${absent.name}: would be cloned again, because it`));
    assert.equal(
      await onPrimary(`SELECT remote_lsn >= '${position}' AS value FROM pg_replication_origin_status`),
      true,
    );
    assert.equal(await onPrimary("SELECT subenabled AS value FROM pg_subscription WHERE subname = 'disabled'"), false);
    await publisher.query("INSERT INTO feed VALUES (3)");
    await waitFor("the subscription to resume", () => hasRows("{1,2,3}"));
    absent.startHost();
    await waitUntilSettled(cluster);
    assert.deepEqual(majors(cluster), [18, 18, 18]);
    assert.deepEqual(await expectSameContents(cluster), contents);
  },
);
