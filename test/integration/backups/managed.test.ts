// @postgres 18
// @long
// One cluster's backups, from their setup through a failover to clones and a copy.
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { readConfig } from "../../../src/features/backups/adapters/config-file.js";
import { endAtOnce, serversIn } from "../../../src/postgres/os/processes.js";
import { own, runTool, tryTool } from "../../harness/installation.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { archiverOf, backupsOf, postponeSchedule, setUpBackups, succeed } from "../../support/backups.js";
import { command, pgReplica, psql } from "../../support/commands.js";

const passphrase = "correct-horse-battery";
const names = ["a", "b", "c"];
let repository = "";
let copy = "";

after(() => {
  for (const pid of copy === "" ? [] : serversIn(join(copy, "data"))) endAtOnce(pid);
});
const { scenario } = useCluster({
  names: [...names, "d"],
  startWith: 3,
  failoverTimeoutMs: 3000,
  settings: {
    ...asynchronous,
    archive_command: "/usr/local/bin/older-archiver %p",
    "pg_replica.maximum_lag_on_failover": "-1",
  },
});

async function sql(cluster: DemoCluster, text: string, url = cluster.connectionString()): Promise<string> {
  const { code, out, err } = await psql(cluster, url, text);
  assert.equal(code, 0, err);
  return out;
}

async function listed(
  cluster: DemoCluster,
  node: string,
): Promise<Array<{ label: string; type: string; timeline: number }>> {
  return JSON.parse(await succeed(cluster, node, "backup", "list", "-f", "json")).backups;
}

const filesIn = (path: string) => readdirSync(path, { recursive: true, encoding: "utf8" }).sort();

scenario("backup setup replaces an archive_command only on request, and takes a first backup", async (cluster) => {
  await postponeSchedule(cluster, "a");
  await sql(cluster, "CREATE TABLE kept AS SELECT 1 AS id");
  const file = join(cluster.directory, "passphrase");
  writeFileSync(file, `${passphrase}\n`);
  const setUp = (...args: string[]) => pgReplica(cluster, "b", "backup", "setup", "--yes", "--repo", ...args);
  assert.match((await setUp("/nowhere")).err, /already set on a, b, c.*--replace-archive-command/s);
  const replace = "--replace-archive-command";
  const mistyped = await setUp(join(cluster.directory, "unused"), replace, "--option", "proces-max=2");
  assert.match(mistyped.err, /invalid option 'proces-max'/);
  assert.equal((await cluster.node("a").view()).backups, undefined);

  repository = await setUpBackups(cluster, replace, "--passphrase-file", file);
  const primary = await cluster.waitForPrimary(names);
  assert.deepEqual(
    (await listed(cluster, primary.name)).map(({ type }) => type),
    ["full"],
  );
  assert.equal(statSync(join(primary.pgdata, "pg_replica/pgbackrest.conf")).mode & 0o077, 0);
  assert.match(readFileSync(join(repository, "backup/main/backup.info"), "latin1"), /^Salted__/);
});

scenario("the passphrase is in no output, and doctor and the metrics show the backup", async (cluster) => {
  const { httpPort, pgdata } = cluster.node("c");
  const report = join(cluster.directory, "report.tar.gz");
  assert.equal((await command(cluster, "report", "-D", pgdata, "--output", report)).code, 0);
  const metrics = await (await fetch(`http://127.0.0.1:${httpPort}/metrics`)).text();
  const doctor = (await pgReplica(cluster, "c", "doctor")).out;
  const texts = [
    await succeed(cluster, "c", "config", "show"),
    await succeed(cluster, "c", "history"),
    JSON.stringify(await cluster.node("c").view()),
    await runTool("/bin/tar", ["-xzOf", report]),
    ...(await Promise.all(names.map((name) => cluster.node(name).logTail(Number.MAX_SAFE_INTEGER)))),
    metrics,
    doctor,
  ];
  for (const text of texts) assert.ok(!text.includes(passphrase));
  assert.match(metrics, /^pg_replica_backup_recoverable\{.*\} 1$/m);
  assert.match(doctor, /Last backup: .*F\)\nLast verification: none\nRecoverable: +\d/);
  assert.doesNotMatch(doctor, /\(backup\)|takes no backups/);
});

scenario("a backup that a failover interrupts is taken once, by the new primary", async (cluster) => {
  const old = await cluster.waitForPrimary(names);
  const [other = "", third = ""] = names.filter((name) => name !== old.name);
  process.kill(archiverOf(old), "SIGSTOP");
  const log = await watchLog(cluster, old.name);
  const waiting = succeed(cluster, other, "backup", "now", "--type", "incr");
  await waitFor("the backup to start", async () => /starting the incremental backup/.test(await log()));
  // This commit makes the primary diverge.
  const senders = await sql(cluster, "SELECT pid FROM pg_stat_replication");
  for (const pid of senders.match(/\d+/g) ?? []) process.kill(Number(pid), "SIGSTOP");
  await sql(cluster, "CREATE TABLE lost ()");
  await old.killHost();
  assert.match(await waiting, /took incremental backup/);
  const { timeline } = (await (await cluster.waitForPrimary([other, third])).view()).self;
  const backups = await listed(cluster, other);
  assert.deepEqual([backups.length, backups[1]?.timeline], [2, timeline]);
  // The options of the repository in use can be changed while a node is down, but its location cannot.
  const change = ["backup", "setup", "--yes", "--passphrase-file", join(cluster.directory, "passphrase"), "--repo"];
  const isRefused = async () =>
    /is not running/.test((await pgReplica(cluster, other, ...change, `${repository}2`)).err);
  await waitFor("a new repository to be refused", isRefused);
  await succeed(cluster, other, ...change, repository, "--option", "compress-level=1");
  old.startHost();
  await cluster.waitForHealthy(90_000, names);
  await waitFor("the node to get the new option", () =>
    /compress-level=1/.test(readFileSync(join(old.pgdata, "pg_replica/pgbackrest.conf"), "utf8")),
  );
  assert.match(await log(), /rewound|rewind/);

  await succeed(cluster, other, "config", "set", "backup.keep=1", "--yes");
  await succeed(cluster, other, "switchover", "--candidate", old.name, "--yes");
  const [, label] = /full backup (\S+)/.exec(await succeed(cluster, old.name, "backup", "now")) ?? [];
  await waitFor(
    "retention to remove the older backups",
    async () => {
      const left = (await listed(cluster, old.name)).map((backup) => backup.label).join();
      return left === label || left;
    },
    60_000,
    500,
  );
});

scenario("backup verify writes nothing to the repository, and notices a damaged backup", async (cluster) => {
  const primary = await cluster.waitForPrimary(names);
  const standby = names.find((name) => name !== primary.name) ?? "";
  const scratch = join(cluster.directory, "scratch");
  mkdirSync(scratch);
  own(scratch);
  const verify = () => pgReplica(cluster, standby, "backup", "verify", "--directory", scratch);
  // The primary goes on archiving its own segments.
  const written = () => filesIn(repository).filter((name) => !/\/[0-9A-F]{24}[-.]/.test(name));
  const before = written();
  const { out, err } = await verify();
  assert.match(out, new RegExp(`on ${standby}, replayed to .* pg_amcheck`), err);
  assert.deepEqual([written(), filesIn(scratch)], [before, []]);

  const bundle = join(repository, filesIn(repository).find((name) => name.endsWith("/bundle/1")) ?? "");
  const intact = readFileSync(bundle);
  writeFileSync(bundle, Buffer.from(intact).fill(7, 1000, 2000));
  assert.match(
    (await verify()).err,
    /the verification did not complete: could not restore backup \S+ pgbackrest restore failed/,
  );
  writeFileSync(bundle, intact);
  assert.deepEqual(
    (await backupsOf(cluster, standby)).failures.map(({ kind }) => kind),
    ["verify"],
  );
  const doctor = await pgReplica(cluster, standby, "doctor");
  assert.match(
    doctor.out,
    /^\w accepts writes, but .*\nThe backups cannot be relied on: the verification of .* did not complete/,
  );
  assert.equal(doctor.code, 2);
});

scenario(
  "restore --into finds its node without -D, and starts a read-only copy with a dropped table",
  async (cluster) => {
    const { name } = await cluster.waitForPrimary(names);
    await sql(cluster, "INSERT INTO kept VALUES (2)");
    const time = await sql(cluster, "SELECT clock_timestamp()");
    await sql(cluster, "ALTER TABLE kept RENAME TO renamed");
    copy = join(cluster.directory, "copy");
    const restore = (to: string, ...options: string[]) =>
      succeed(cluster, name, "restore", "--into", copy, "--to", to, "--bindir", cluster.bindir, ...options);
    await assert.rejects(restore(time.replace(/[+-]\d\d$/, "")), /is ambiguous/);
    assert.match(await restore(time), /A read-only copy is running/);
    const query = (text: string) => tryTool("psql", ["-h", copy, "-p", "5432", "-U", "postgres", "-XAtc", text]);
    assert.equal((await query("SELECT sum(id) FROM kept")).stdout, "3\n");
    assert.match((await query("DELETE FROM kept")).stderr, /read-only transaction/);
    await assert.rejects(restore(time), /is not empty/);
    await runTool("pg_ctl", ["-D", join(copy, "data"), "-m", "immediate", "stop"]);

    copy = join(cluster.directory, "second-copy");
    const { directory, warnings } = JSON.parse(await restore("latest", "--format", "json"));
    assert.deepEqual({ directory, warnings }, { directory: copy, warnings: [] });
    await runTool("pg_ctl", ["-D", join(copy, "data"), "-m", "immediate", "stop"]);
  },
);

scenario("a join from the repository continues an interrupted copy, across a change of timeline", async (cluster) => {
  const old = await cluster.waitForPrimary(names);
  await succeed(cluster, old.name, "switchover", "--yes");
  await cluster.waitForHealthy(90_000, names);
  const node = cluster.node("d");
  const args = ["join", ...cluster.nodeArguments(node), "--from", `127.0.0.1:${old.raftPort}`, "--from-repository"];
  const staged = join(node.pgdata, "pg_replica/staging/PG_VERSION");
  const first = cluster.spawn(args, "ignore");
  await waitFor("the copy to be under way", () => existsSync(staged) && statSync(staged).size > 0, 60_000, 2);
  endAtOnce(-(first.pid ?? 0));
  // The link shows later that the file was kept.
  await runTool("/bin/ln", [staged, join(cluster.directory, "staged")]);
  const { code, err } = await command(cluster, ...args);
  assert.equal(code, 0, err);
  assert.equal(statSync(join(node.pgdata, "PG_VERSION")).nlink, 2);
  node.startHost();
  await cluster.waitForHealthy(90_000);
  assert.equal(await sql(cluster, "SELECT sum(id) FROM renamed", cluster.nodeConnectionString("d")), "3");
  await waitFor("its configuration file", () =>
    /pg1-port/.test(readFileSync(join(node.pgdata, "pg_replica/pgbackrest.conf"), "utf8")),
  );
});

scenario("pgBackRest takes a backup by hand with the generated file, which hides the passphrase", async (cluster) => {
  const configFile = join((await cluster.waitForPrimary(names)).pgdata, "pg_replica/pgbackrest.conf");
  const options = [`--config=${configFile}`, `--stanza=${readConfig({ configFile }).stanza}`];
  const args = ["pgbackrest", ...options, "--type=incr", "--log-level-console=info", "backup"];
  const output = await runTool("/usr/bin/env", args, { PGPASSFILE: cluster.passfile });
  assert.match(output, /new backup label = /);
});

scenario("reinit re-clones a node from the repository, and backup disable removes the secrets", async (cluster) => {
  const log = await watchLog(cluster, "d");
  await succeed(cluster, "a", "reinit", "d", "--source", "repository", "--wait", "--yes");
  await cluster.waitForHealthy(90_000);
  assert.match(await log(), /restoring backup \S+F/);
  assert.doesNotMatch(await log(), /copying everything/);

  await succeed(cluster, "a", "backup", "disable", "--yes");
  for (const { pgdata } of cluster.nodes)
    await waitFor("the file to be removed", () => !existsSync(join(pgdata, "pg_replica/pgbackrest.conf")));
  assert.match((await pgReplica(cluster, "a", "backup", "now")).err, /backups are not set up/);
});
