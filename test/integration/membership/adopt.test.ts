// Adopts an existing primary and standby in place.

import assert from "node:assert/strict";
import { once } from "node:events";
import {
  appendFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { appendFile } from "node:fs/promises";
import { join } from "node:path";
import { after, type TestContext, test } from "node:test";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { createCluster } from "../../harness/cluster.js";
import { major, own, runTool } from "../../harness/installation.js";
import { failoverTimeoutMs } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { belongingsSettings, createBelongings } from "../../support/belongings.js";
import { ask, expectIdentical } from "../../support/checks.js";
import { command } from "../../support/commands.js";
import { plainServer } from "../../support/plain-server.js";
import { waitUntilTrue } from "../../support/slots.js";
import { runUnitLine } from "../../support/unit-file.js";
import { fillUnlogged, unloggedRows } from "../../support/unlogged.js";

const role = "replicator";
let made: DemoCluster | null = null;
let elsewhere: DemoCluster | null = null;
after(() => made?.destroy());
after(() => elsewhere?.destroy());

/** Standard output and standard error together. */
async function pgReplica(cluster: DemoCluster, ...args: string[]): Promise<{ code: number | null; text: string }> {
  const { code, out, err } = await command(cluster, ...args);
  return { code, text: `${out}\n${err}` };
}

/** Overrides the harness's settings, so that the server listens where PostgreSQL's defaults and the cluster expect. */
const listening = (cluster: DemoCluster) => ({
  listen_addresses: "localhost",
  unix_socket_directories: cluster.socketDirectory,
});

async function initdb(node: DemoNode): Promise<Server> {
  const { cluster } = node;
  await cluster.makeFiles();
  const authentication = ["-A", "scram-sha-256", "--pwfile", join(cluster.directory, "password")];
  return plainServer(node).initdb(authentication, listening(cluster));
}

/** Two servers that replicate, made with PostgreSQL's own tools. */
async function plainServers(cluster: DemoCluster, a: DemoNode, b: DemoNode): Promise<void> {
  const primary = await initdb(a);
  primary.configure({ wal_level: "logical" });
  await primary.start();
  await ask(cluster, "a", "CREATE TABLE kept AS SELECT id, clock_timestamp() AS at FROM generate_series(1, 1000) id");
  await ask(cluster, "a", `CREATE ROLE weak LOGIN PASSWORD '${cluster.password}'`);
  await appendFile(cluster.passfile, `*:*:*:weak:${cluster.password}\n`);
  const source = `host=127.0.0.1 port=${a.port} user=${cluster.user} passfile=${cluster.passfile}`;
  await (await plainServer(b).initFromBackup({ dsn: source }, ["-R"], listening(cluster))).start();
  primary.configure({ synchronous_standby_names: "walreceiver" });
}

/** Suffixes that make the connection string unusable, with the expected errors. */
const roles: ReadonlyArray<readonly [string, RegExp]> = [
  ["user=nobody", /role "nobody" in --advertise-dsn cannot log in: .*\nhint: The role must exist/],
  [
    "user=weak",
    /role "weak" in --advertise-dsn lacks SUPERUSER and REPLICATION: .*\nhint: Run ALTER ROLE "weak" SUPERUSER/,
  ],
  ["dbname=nowhere", /--advertise-dsn: database "nowhere" does not exist\nhint: Name a database that exists/],
];

/** The agent does not log in to its own server, so init must not demand that login. */
async function expectNoLocalLoginNeeded(cluster: DemoCluster, node: DemoNode): Promise<void> {
  const hba = join(node.pgdata, "pg_hba.conf");
  const original = readFileSync(hba, "utf8");
  writeFileSync(hba, `local all all reject\n${original}`);
  await runTool("pg_ctl", ["-D", node.pgdata, "reload"]);
  const { code, text } = await pgReplica(cluster, "init", ...cluster.nodeArguments(node), "--dry-run");
  assert.equal(code, 0, text);
  assert.doesNotMatch(text, /not checked/);
  writeFileSync(hba, original);
  await runTool("pg_ctl", ["-D", node.pgdata, "reload"]);
}

/** The mode, owner and contents of every file that adoption may write. */
function configuration({ pgdata }: DemoNode): string[] {
  const paths = readdirSync(pgdata, { recursive: true, encoding: "utf8" });
  return paths
    .filter((path) => /\.conf$|^pg_replica|\.signal$/.test(path))
    .sort()
    .map((path) => {
      const file = lstatSync(join(pgdata, path));
      const contents = file.isFile() ? readFileSync(join(pgdata, path), "latin1") : "";
      return `${path} ${file.mode} ${file.uid}:${file.gid} ${contents}`;
    });
}

test("a running database and its standby are adopted in place, and only after confirmation", async () => {
  const cluster = await createCluster({ names: ["a", "b"], failoverTimeoutMs, replicationUser: role });
  made = cluster;
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  await plainServers(cluster, a, b);
  await fillUnlogged(cluster, "a");

  const before = configuration(a);
  const dry = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--dry-run");
  assert.equal(dry.code, 0, dry.text);
  assert.match(dry.text, /as node a makes these changes:/);
  assert.match(dry.text, /listen_addresses: localhost -> 127\.0\.0\.1/);
  assert.match(dry.text, /shared_preload_libraries: \(empty\) -> pg_replica \(the extension must be loaded/);
  assert.match(dry.text, /synchronous_standby_names: commits keep waiting for FIRST 1 \(walreceiver\)/);
  assert.match(dry.text, /wal_log_hints: off -> on \(pg_rewind requires it or data checksums\)/);
  assert.match(dry.text, /pg_hba\.conf: \+ host replication "postgres" 127\.0\.0\.1\/32 scram-sha-256/);
  assert.doesNotMatch(dry.text, /wal_level|max_wal_senders|port:/);
  const secret = join(cluster.directory, "named");
  const named = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--secret-file", secret, "--dry-run");
  assert(named.text.includes(`${secret}: new cluster secret`), named.text);
  const tls = ["cert", "key", "ca"].flatMap((file) => [`--tls-${file}-file`, "/nowhere"]);
  const unreadable = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), ...tls, "--yes");
  assert.equal(unreadable.code, 2, unreadable.text);
  assert.match(unreadable.text, /"\/nowhere": no such file.*\nhint: Check --tls-cert-file/);
  const unconfirmed = await pgReplica(cluster, "init", ...cluster.nodeArguments(a));
  assert.equal(unconfirmed.code, 2, unconfirmed.text);
  assert.match(unconfirmed.text, /cannot ask for confirmation/);
  const other = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--port", String(b.port), "--yes");
  assert.equal(other.code, 2, other.text);
  assert.match(other.text, new RegExp(`the server's port is ${a.port}, not ${b.port}`));
  const standby = await pgReplica(cluster, "init", ...cluster.nodeArguments(b), "--yes");
  assert.equal(standby.code, 2, standby.text);
  assert.match(
    standby.text,
    /is a standby\nhint: (Create the cluster on its primary|To create a new cluster from a backup)/,
  );
  for (const [change, wanted] of roles) {
    const dsn = `${cluster.nodeConnectionString("a")} ${change}`;
    const bad = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--advertise-dsn", dsn, "--yes");
    assert.equal(bad.code, 2, bad.text);
    assert.match(bad.text, wanted);
  }
  assert.deepEqual(configuration(a), before);
  await expectNoLocalLoginNeeded(cluster, a);

  const adopted = await pgReplica(
    cluster,
    ...["init", ...cluster.nodeArguments(a), "--replication-user", role, "--yes"],
  );
  assert.equal(adopted.code, 0, adopted.text);
  assert.match(adopted.text, /role replicator: created if missing/);
  assert.match(adopted.text, /pg_hba\.conf: \+ host replication "replicator" 127\.0\.0\.1\/32 scram-sha-256/);
  assert.match(adopted.text, /The server is still running with its old settings/);
  await plainServer(a).stop();
  a.startHost();
  await cluster.waitForPrimary(["a"]);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
  const again = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--yes");
  assert.equal(again.code, 2, again.text);
  assert.match(again.text, /is already node "a" of cluster [0-9a-f-]+\nhint: See pg_replica list/);

  const from = ["--from", `127.0.0.1:${a.raftPort}`];
  const running = await pgReplica(cluster, "join", ...cluster.nodeArguments(b), ...from, "--yes");
  assert.equal(running.code, 2, running.text);
  assert.match(running.text, /a server is running in .*\nhint: Stop it first/);
  await plainServer(b).stop();
  const asked = configuration(b);
  const told = await pgReplica(cluster, "join", ...cluster.nodeArguments(b), ...from, "--dry-run");
  assert.equal(told.code, 0, told.text);
  assert.deepEqual(configuration(b), asked);
  const joined = await pgReplica(cluster, "join", ...cluster.nodeArguments(b), ...from, "--yes");
  assert.equal(joined.code, 0, joined.text);
  assert.match(joined.text, /pg_replica\.replication_user = replicator/, "as on the primary");
  b.startHost();
  await cluster.waitForHealthy();
  assert.equal((await expectIdentical(cluster, "kept")).size, 1000);
  await waitForText(() => b.logTail(1000), /following a under token/);
  assert.doesNotMatch(await b.logTail(1000), /re-cloning|rewinding/);
  await waitUntilTrue(cluster, "a", "current_setting('synchronous_standby_names') = 'ANY 1 (pg_replica_2)'");
  assert.deepEqual(
    await ask(cluster, "a", "SHOW wal_level"),
    [{ wal_level: "logical" }],
    "only unsuitable settings change",
  );
  const streaming = await ask<{ role: string }>(cluster, "a", "SELECT usename::text AS role FROM pg_stat_replication");
  assert.deepEqual(streaming, [{ role }]);

  // A removed node can be adopted again, with a new identity.
  await cluster.run(["config", "unset", "quorum.strict", "--yes", "--socket", a.socketPath]);
  await cluster.run(["remove", "b", "--yes", "--socket", a.socketPath]);
  await b.stopService();
  const back = await pgReplica(cluster, "join", ...cluster.nodeArguments(b), ...from, "--yes");
  assert.equal(back.code, 0, back.text);
  assert.match(back.text, /pg_replica \(of node b, member 2\) is removed: this node joins as a new member/);
  b.startHost();
  await cluster.waitForHealthy();
  const { members } = await a.view();
  assert.deepEqual(
    members.map(({ id, name }) => `${name} ${id}`),
    ["a 1", "b 3"],
  );
});

test("join does not adopt another database or a copy that is not a standby", async () => {
  const cluster = made as DemoCluster;
  const [a] = cluster.nodes;
  assert(a !== undefined);
  const place = await findPlace({ name: "stranger", directory: cluster.directory, port: a.port });
  const { pgdata: stranger } = await new Server(place).init();
  const args = cluster.nodeArguments(a).map((one) => (one === a.pgdata ? stranger : one === a.name ? "c" : one));
  args.push("--advertise-dsn", `host=127.0.0.1 port=1 user=${cluster.user} passfile=${cluster.passfile}`);
  const from = ["--from", `127.0.0.1:${a.raftPort}`, "--yes"];
  const wrong = await pgReplica(cluster, "join", ...args, ...from);
  assert.equal(wrong.code, 2, wrong.text);
  assert.match(wrong.text, /is not a copy of the cluster's database: its system identifier is \d+, not \d+/);
  const copy = join(cluster.directory, "copy");
  const source = `host=127.0.0.1 port=${a.port} user=${cluster.user} passfile=${cluster.passfile}`;
  await runTool("pg_basebackup", ["-D", copy, "-c", "fast", "-d", source]);
  rmSync(join(copy, "standby.signal"));
  const copied = args.map((one) => (one === stranger ? copy : one));
  const own = await pgReplica(cluster, "join", ...copied, ...from);
  assert.equal(own.code, 2, own.text);
  assert.match(own.text, /is not a standby, so joining could discard its transactions/);
  assert.equal(existsSync(join(copy, "pg_replica.conf")), true, "the primary's own");
});

async function value(cluster: DemoCluster, name: string, statement: string): Promise<string> {
  const [row = {}] = (await ask<Record<string, unknown>>(cluster, name, statement)) ?? [];
  return String(Object.values(row)[0]);
}

/** Starts a primary whose commits wait for `list`, and standbys that stream under their own names. */
async function synchronousServers(
  t: TestContext,
  names: string[],
  list: string,
  unused: string[] = [],
): Promise<DemoCluster> {
  const cluster = await createCluster({ names: [...names, ...unused], failoverTimeoutMs });
  t.after(() => cluster.destroy());
  const a = cluster.node("a");
  const primary = await initdb(a);
  const archive = join(cluster.directory, "archive");
  mkdirSync(archive);
  own(archive);
  primary.configure({ ...belongingsSettings, archive_mode: "on", archive_command: `cp %p ${archive}/%f` });
  await primary.start();
  for (const name of names.slice(1)) {
    const dsn = `host=127.0.0.1 port=${a.port} user=${cluster.user} passfile=${cluster.passfile} application_name=${name}`;
    await (await plainServer(cluster.node(name)).initFromBackup({ dsn }, ["-R"], listening(cluster))).start();
  }
  primary.configure({ synchronous_standby_names: list });
  await value(cluster, "a", "SELECT pg_reload_conf()");
  return cluster;
}

/** Runs `init` or `join`, and replaces the plain server. */
async function adopt(cluster: DemoCluster, name: string): Promise<void> {
  const node = cluster.node(name);
  await plainServer(node).stop();
  const how = name === "a" ? ["init"] : ["join", "--from", `127.0.0.1:${cluster.node("a").raftPort}`];
  const { code, text } = await pgReplica(cluster, ...how, ...cluster.nodeArguments(node), "--yes");
  assert.equal(code, 0, text);
  node.startHost();
  await cluster.waitForPrimary(["a"]);
}

function waitForValue(cluster: DemoCluster, name: string, statement: string, wanted: string): Promise<unknown> {
  return waitFor(`${wanted} from ${statement}`, async () => (await value(cluster, name, statement)) === wanted, 60_000);
}

const showList = "SHOW synchronous_standby_names";
const waitingCommits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE%'";

test("slots, subscriptions, prepared transactions, the archive and three copies of each commit survive", async (t) => {
  const cluster = await synchronousServers(t, ["a", "b", "c"], "2 (b, c)");
  const on = (name: string) => (statement: string) => value(cluster, name, statement);
  const expectBelongings = await createBelongings(on("a"));
  await adopt(cluster, "a");
  await expectBelongings(on("a"));
  await on("a")("CREATE TABLE confirmed_by_strangers ()");
  const segment = await on("a")("SELECT pg_walfile_name(pg_switch_wal())");
  await waitFor("the archived segment", () => existsSync(join(cluster.directory, "archive", segment)));

  // One member and one stranger confirm together. The member alone is not enough, and no election relies on it.
  const ownSlot = await on("b")("SELECT lsn FROM pg_create_physical_replication_slot('of_standby', true)");
  await adopt(cluster, "b");
  await waitForValue(cluster, "a", showList, "FIRST 2 (b, c, pg_replica_adopted, pg_replica_2)");
  await on("a")("CREATE TABLE confirmed_by_both ()");
  // After a crash, commits need as many copies as before.
  await cluster.node("a").killHost();
  cluster.node("a").startHost();
  assert.equal((await cluster.waitForPrimary(["a", "b"])).name, "a");
  await waitForValue(cluster, "a", showList, "FIRST 2 (b, c, pg_replica_adopted, pg_replica_2)");
  await plainServer(cluster.node("c")).stop();
  const commit = on("a")("CREATE TABLE confirmed_by_members ()");
  await waitForValue(cluster, "a", waitingCommits, "1");
  const socket = ["--socket", cluster.node("a").socketPath];
  assert.match((await pgReplica(cluster, "doctor", ...socket)).text, /still wait for 2 of b, c/);
  assert.doesNotMatch((await pgReplica(cluster, "history", ...socket)).text, /Commits wait for 1/);
  await plainServer(cluster.node("c")).start();
  await commit;

  await adopt(cluster, "c");
  await waitForValue(cluster, "a", showList, "ANY 2 (pg_replica_2, pg_replica_3)");
  await cluster.waitForHealthy();
  await waitForValue(
    cluster,
    "b",
    "SELECT count(*) FROM pg_replication_slots WHERE slot_name IN ('feed', 'receiver')",
    "2",
  );
  await cluster.run(["switchover", "--candidate", "b", "--yes", ...socket]);
  await cluster.waitForPrimary(["b"]);
  await expectBelongings(on("b"));
  assert.equal(await on("b")("SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'of_standby'"), ownSlot);
});

test("Patroni's copy of a slot follows the primary, and a standby's own slot stays", {
  skip: major < 16,
}, async (t) => {
  const cluster = await synchronousServers(t, ["a", "b"], "");
  const names = ["own", "permanent"];
  const create = `SELECT count(pg_create_logical_replication_slot(unnest, 'test_decoding')) FROM unnest('{${names}}'::name[])`;
  const creation = value(cluster, "b", create);
  await waitFor("the standby's slots", async () => {
    await value(cluster, "a", "SELECT pg_log_standby_snapshot()");
    return (await value(cluster, "b", "SELECT count(confirmed_flush_lsn) FROM pg_replication_slots")) === "2";
  });
  await Promise.all([creation, value(cluster, "a", create)]);
  const position = (name: string) => `SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '${name}'`;
  const unread = await value(cluster, "b", position("own"));
  const slot = { type: "logical", database: "postgres", plugin: "test_decoding" };
  writeFileSync(join(cluster.node("b").pgdata, "patroni.dynamic.json"), JSON.stringify({ slots: { permanent: slot } }));

  await adopt(cluster, "a");
  const socket = ["--socket", cluster.node("a").socketPath];
  const declarations = names.flatMap((name) =>
    Object.entries(slot).map(([key, text]) => `slots.${name}.${key}=${text}`),
  );
  await cluster.run(["config", "set", ...declarations, "--yes", ...socket]);
  await adopt(cluster, "b");
  await cluster.waitForHealthy();
  await waitForValue(cluster, "b", position("permanent"), await value(cluster, "a", position("permanent")));
  const doctor = async () => (await pgReplica(cluster, "doctor", ...socket)).text;
  await waitFor("the report", async () => /slot "own": this node has its own slot/.test(await doctor()), 60_000);
  assert.equal(await value(cluster, "b", position("own")), unread);
});

test("an adopted primary whose synchronous standby is gone waits, until the operator leaves quorum mode", async (t) => {
  const cluster = await synchronousServers(t, ["a"], "gone");
  await adopt(cluster, "a");
  const commit = value(cluster, "a", "CREATE TABLE unconfirmed ()").catch(() => undefined);
  await waitForValue(cluster, "a", waitingCommits, "1");
  const socket = ["--socket", cluster.node("a").socketPath];
  assert.match((await pgReplica(cluster, "doctor", ...socket)).text, /config set pg_replica\.synchronous=async/);
  await cluster.run(["config", "set", "pg_replica.synchronous=async", "--yes", ...socket]);
  await waitForValue(cluster, "a", showList, "");
  await commit;
  await value(cluster, "a", "CREATE TABLE alone ()");
});

test("a list on the command line survives a repeated adoption of the running server, and then a crash", async (t) => {
  const cluster = await synchronousServers(t, ["a"], "");
  const a = cluster.node("a");
  await value(cluster, "a", "SELECT count(pg_create_physical_replication_slot('s' || n)) FROM generate_series(1, 9) n");
  await plainServer(a).stop();
  await plainServer(a).start(["-c", "synchronous_standby_names=gone"]);
  await appendFile(cluster.passfile, `*:*:*:${role}:${cluster.password}\n`);
  const init = ["init", ...cluster.nodeArguments(a), "--replication-user", role, "--yes"];
  for (const run of ["first", "second"]) {
    const { code, text } = await pgReplica(cluster, ...init);
    assert.equal(code, 0, text);
    assert.match(text, /commits keep waiting for FIRST 1 \(gone\)/, run);
  }
  await plainServer(a).stop();
  for (const table of ["before_crash", "after_crash"]) {
    a.startHost();
    await cluster.waitForPrimary(["a"]);
    assert.equal(await value(cluster, "a", showList), "FIRST 1 (gone, pg_replica_adopted)");
    assert.equal(await value(cluster, "a", "SHOW max_replication_slots"), "15");
    const commit = value(cluster, "a", `CREATE TABLE ${table} ()`).catch(() => undefined);
    await waitForValue(cluster, "a", waitingCommits, "1");
    await a.killHost();
    await commit;
  }
});

test("a new member replaces a hung synchronous standby, and a running subscription misses no row", async (t) => {
  const cluster = await synchronousServers(t, ["a", "b"], "b", ["new", "publisher"]);
  const publisher = await plainServer(cluster.node("publisher")).initdb([], listening(cluster));
  publisher.configure({ wal_level: "logical" });
  await publisher.start();
  const publish = () => value(cluster, "publisher", "INSERT INTO fed SELECT count(*) FROM fed");
  const source = `host=127.0.0.1 port=${publisher.port} user=${cluster.user} dbname=postgres passfile=${cluster.passfile}`;
  for (const name of ["publisher", "a"]) await value(cluster, name, "CREATE TABLE fed (id int PRIMARY KEY)");
  await value(cluster, "publisher", "CREATE PUBLICATION fed FOR TABLE fed");
  await value(cluster, "a", `CREATE SUBSCRIPTION fed CONNECTION '${source}' PUBLICATION fed`);
  await publish();
  await waitForValue(cluster, "a", "SELECT count(*) FROM fed", "1");
  await adopt(cluster, "a");
  await publish();
  await waitForValue(cluster, "a", "SELECT count(*) FROM fed", "2");

  await waitForValue(cluster, "a", "SELECT sync_state FROM pg_stat_replication", "sync");
  const receiver = Number(await value(cluster, "b", "SELECT pid FROM pg_stat_wal_receiver"));
  process.kill(receiver, "SIGSTOP");
  try {
    const commit = value(cluster, "a", "CREATE TABLE confirmed_by_member ()");
    await waitForValue(cluster, "a", waitingCommits, "1");
    await publish();
    await cluster.join("new", "a");
    await waitForValue(cluster, "a", showList, "ANY 1 (pg_replica_2)");
    await commit;
  } finally {
    process.kill(receiver, "SIGCONT");
  }
  // The clone began with the inherited list.
  await waitForValue(cluster, "new", showList, "ANY 1 (pg_replica_1)");
  await waitForValue(cluster, "new", "SELECT count(*) FROM fed", "3");
});

/** Moves the configuration files to their own directory, as on Debian. @returns the path of postgresql.conf */
function moveConfiguration(cluster: DemoCluster, node: DemoNode): string {
  const directory = join(cluster.directory, `etc-${node.name}`);
  mkdirSync(directory);
  own(directory);
  for (const name of ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"]) {
    renameSync(join(node.pgdata, name), join(directory, name));
  }
  const file = join(directory, "postgresql.conf");
  const places = [
    `data_directory = '${node.pgdata}'`,
    `hba_file = '${directory}/pg_hba.conf'`,
    `ident_file = '${directory}/pg_ident.conf'`,
  ];
  appendFileSync(file, `${places.join("\n")}\n`);
  return file;
}

test("with an external postgresql.conf, both the printed command and the systemd unit start the server", async () => {
  const cluster = await createCluster({ names: ["a", "b"], failoverTimeoutMs });
  elsewhere = cluster;
  const a = cluster.node("a");
  await initdb(a);
  const file = moveConfiguration(cluster, a);
  // The server has never run, so only the option can locate the file.
  const adopted = await pgReplica(cluster, "init", ...cluster.nodeArguments(a), "--config-file", file, "--yes");
  assert.equal(adopted.code, 0, adopted.text);

  const printed = /^ {2}pg_replica (supervise .*)$/m.exec(adopted.text)?.[1] ?? "";
  const supervisor = cluster.spawn(printed.split(" "));
  await cluster.waitForPrimary(["a"]);
  supervisor.kill("SIGTERM");
  await once(supervisor, "exit");

  const option = /Environment=CONFIG_OPTION=(\S+)\)$/m.exec(adopted.text)?.[1] ?? "";
  const variables = { PGDATA: a.pgdata, PGBIN: cluster.bindir, CONFIG_OPTION: option };
  await runUnitLine("ExecStartPre", variables);
  assert.equal((await runUnitLine("ExecStart", variables, "-C", "port")).trim(), String(a.port));

  // From now on, postmaster.opts locates the file.
  a.startHost();
  await cluster.waitForPrimary(["a"]);

  // The copy comes without pg_hba.conf.
  await cluster.join("b", "a");
  await cluster.waitForHealthy();
});
