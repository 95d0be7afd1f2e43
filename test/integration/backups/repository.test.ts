// @postgres 17
// A repository that is taken over, fills up, loses files, and receives a damaged page.
import assert from "node:assert/strict";
import { chmodSync, closeSync, existsSync, openSync, readdirSync, rmSync, writeSync } from "node:fs";
import { userInfo } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { programDirectory } from "../../../src/features/backups/tasks/pgbackrest.js";
import { chosenTimeline } from "../../../src/postgres/wal/chosen-timeline.js";
import { runTool, temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { archiverOf, postponeSchedule, readyToArchive, succeed } from "../../support/backups.js";
import { ask } from "../../support/checks.js";
import { pgReplica, psql } from "../../support/commands.js";
import { freeze } from "../../support/freeze.js";
import { smallDisk } from "../prepare/small-disk.js";

const directory = temporaryDirectory();
const repository = join(directory, "repository");
const backups = join(repository, "backup/main");
const setup = ["backup", "setup", "--repo", repository, "--yes"];
const disk = smallDisk(repository, 200);

const { scenario } = useCluster({ names: ["a"], settings: readyToArchive });
after(async () => {
  await waitFor("the volume to be unused", () => {
    disk.remove();
    return true;
  });
  rmSync(directory, { recursive: true });
});

const fulls = () =>
  readdirSync(backups).filter((name) => name.endsWith("F") && existsSync(join(backups, name, "backup.manifest")));
const onlyFulls = (...labels: unknown[]) =>
  waitFor(`only ${labels} to be left`, () => fulls().join() === labels.join() || fulls().join(), 60_000);
const backUp = async (cluster: DemoCluster) => /backup (\S+)/.exec(await succeed(cluster, "a", "backup", "now"))?.[1];
const keep = (cluster: DemoCluster, count: number) =>
  succeed(cluster, "a", "config", "set", `backup.keep=${count}`, "--yes");

async function doctorReports(cluster: DemoCluster, pattern: RegExp): Promise<void> {
  const reports = async () => {
    const { out } = await pgReplica(cluster, "a", "doctor");
    return pattern.test(out.replace(/\s+/g, " ")) || out;
  };
  await waitFor(`doctor to report ${pattern}`, reports, 60_000, 500);
}

scenario("a dry run refuses an option that only a backup would read, and writes nothing", async (cluster) => {
  const { err } = await pgReplica(cluster, "a", ...setup, "--dry-run", "--option", "start-fast=maybe");
  assert.match(err, /pgbackrest backup would fail: .*'start-fast'/);
  await succeed(cluster, "a", ...setup, "--dry-run");
  assert.deepEqual(readdirSync(repository), []);
});

scenario("a backup that pg_replica did not take outlasts the default retention", async (cluster) => {
  await postponeSchedule(cluster, "a");
  await succeed(cluster, "a", ...setup);
  const [first] = fulls();
  const config = `--config=${cluster.node("a").pgdata}/pg_replica/pgbackrest.conf`;
  const disown = [config, "--stanza=main", "annotate", `--set=${first}`, "--annotation=pg_replica-job="];
  // The expiry after the backup may still hold the lock.
  await waitFor("the annotation to be removed", () =>
    runTool(join(programDirectory(), "pgbackrest"), disown).then(() => true),
  );
  const later = [await backUp(cluster), await backUp(cluster)];
  await doctorReports(cluster, /was not taken by pg_replica/);
  assert.deepEqual(fulls(), [first, ...later]);
});

scenario("an unreadable older backup does not hide the newest", async (cluster) => {
  const labels = fulls();
  const oldest = join(backups, labels[0] ?? "");
  chmodSync(oldest, 0);
  try {
    assert.ok((await succeed(cluster, "a", "backup", "list")).includes(labels.at(-1) ?? "?"));
  } finally {
    chmodSync(oldest, 0o750);
  }
});

scenario("lowering backup.keep frees a full repository", async (cluster) => {
  const newest = fulls().at(-1);
  disk.shrinkToContent();
  assert.match((await pgReplica(cluster, "a", "backup", "now")).err, /No space left/);
  await doctorReports(cluster, /lower "backup.keep"/);
  await keep(cluster, 1);
  await waitFor("the older backups to expire", () => (fulls()[0] ?? "") >= (newest ?? ""), 60_000);
  await onlyFulls(await backUp(cluster));
  disk.resize(200);
});

scenario(
  "an incremental backup whose full backup was removed is not listed, and doctor reports it",
  async (cluster) => {
    await succeed(cluster, "a", "backup", "now", "--type", "incr");
    for (const label of fulls()) rmSync(join(backups, label), { recursive: true });
    const { out, err } = await pgReplica(cluster, "a", "backup", "list");
    assert.match(out, /there are no backups/);
    assert.match(err, /I cannot be restored/);
    await doctorReports(
      cluster,
      /^\w accepts writes, but [^.]*\. The backups cannot be relied on.*ERROR node a \(backup\) .*have been removed from/,
    );
  },
);

scenario("backup setup takes a backup if the repository in use has been emptied", async (cluster) => {
  await backUp(cluster);
  // This shows that the expiry has ended, which would write to the repository.
  await doctorReports(cluster, /^(?!.*\(backup\)).*Recoverable/);
  assert.doesNotMatch(await succeed(cluster, "a", ...setup), /took/);
  for (const name of readdirSync(repository)) rmSync(join(repository, name), { recursive: true, maxRetries: 5 });
  assert.match(await succeed(cluster, "a", ...setup), /took full backup/);
});

scenario(
  "an anonymous reader learns that the repository fails, but not where it is or who ran what",
  async (cluster) => {
    const read = async (path: string) => {
      let text = "";
      for await (const chunk of (await fetch(`http://127.0.0.1:${cluster.node("a").httpPort}${path}`)).body ?? []) {
        text += Buffer.from(chunk).toString();
        if (/event: state\n.*\n\n/.test(text)) break;
      }
      return text;
    };
    await succeed(cluster, "a", "config", "set", "work_mem=7777kB", "--yes");
    chmodSync(repository, 0);
    try {
      assert.notEqual((await pgReplica(cluster, "a", "backup", "now")).code, 0);
      await doctorReports(cluster, /did not complete/);
      for (const path of ["/events", "/operations", "/config", "/metrics", "/cluster", "/history", "/patroni"]) {
        const text = await read(path);
        for (const secret of [directory, "7777kB", `${userInfo().username} on node`])
          assert(!text.includes(secret), `${secret} in ${path}: ${text}`);
      }
      assert.match(await read("/metrics"), /^pg_replica_findings\{.*check="backup"/m);
    } finally {
      chmodSync(repository, 0o700);
    }
    await backUp(cluster);
  },
);

scenario("the plan for another repository says which times are lost, and how to reach them", async (cluster) => {
  const { out, err } = await pgReplica(cluster, "a", ...setup, "--stanza", "next", "--dry-run");
  assert.match(
    out + err,
    /stop using stanza "main", after which "restore --to" cannot reach the times that only it holds/,
  );
  const former = ["--repo", repository, "--bindir", cluster.bindir, "--dry-run"];
  assert.match(
    await succeed(cluster, "a", "restore", "--into", join(directory, "former"), ...former),
    /restore backup/,
  );
});

scenario("a backup names a database that was copied during it from a template that then changed", async (cluster) => {
  const checkpoint = async () =>
    JSON.stringify(await ask(cluster, "a", "SELECT redo_lsn FROM pg_control_checkpoint()"));
  // Once the backup has started, pgBackRest waits for the previous segment before it copies any file.
  const thaw = freeze(archiverOf(cluster.node("a")));
  await ask(cluster, "a", "CREATE TABLE unarchived ()");
  const before = await checkpoint();
  const backingUp = pgReplica(cluster, "a", "backup", "now", "--type", "incr");
  try {
    await waitFor("the backup to start", async () => (await checkpoint()) !== before);
    await ask(cluster, "a", "CREATE DATABASE copied STRATEGY file_copy");
    await ask(cluster, "a", "CREATE TABLE later ()", { database: "template1" });
  } finally {
    thaw();
  }
  const { code, out, err } = await backingUp;
  assert.equal(code, 0, err);
  assert.match(out + err, /these databases may be wrong, .*: "copied"\. Take another backup/);
  const doubt = /in a restore of backup \S+, these databases may be wrong, .*: "copied"/;
  const listed = await pgReplica(cluster, "a", "backup", "list");
  assert.match(listed.out + listed.err, doubt);
  await doctorReports(cluster, doubt);
  const restore = async (name: string, ...args: string[]) => {
    const copy = join(directory, name);
    const restored = await pgReplica(cluster, "a", "restore", "--into", copy, "--bindir", cluster.bindir, ...args);
    assert.equal(restored.code, 0, restored.err);
    const later = await psql(
      cluster,
      `host=${copy} port=5432 user=postgres dbname=copied`,
      "SELECT to_regclass('later') IS NULL",
    );
    await runTool("pg_ctl", ["-D", join(copy, "data"), "-m", "immediate", "stop"]);
    return { err: restored.err, isRight: later.out === "t" };
  };
  const fromEarlier = await restore("copy");
  assert.ok(fromEarlier.isRight);
  assert.doesNotMatch(fromEarlier.err, doubt);
  const label = /in a restore of backup (\S+),/.exec(listed.out + listed.err)?.[1] ?? "";
  assert.match((await restore("doubtful", "--backup", label)).err, doubt);
});

scenario("a damaged page is reported, and the last sound backup stays", async (cluster) => {
  const [sound] = fulls();
  const sql = async (text: string) => (await psql(cluster, cluster.connectionString(), text)).out;
  await sql("CREATE TABLE rotten WITH (autovacuum_enabled = off) AS SELECT 1 AS id");
  await sql("CHECKPOINT");
  const path = await sql("SELECT pg_relation_filepath('rotten')");
  const file = openSync(join(cluster.node("a").pgdata, path), "r+");
  writeSync(file, "damaged", 5000);
  closeSync(file);
  assert.match((await pgReplica(cluster, "a", "backup", "now")).err, new RegExp(`invalid page checksum.*${path}`));
  await onlyFulls(sound, await backUp(cluster));
  await doctorReports(cluster, /invalid checksums/);
});

scenario("a new timeline waits for a lost repository until backup setup or backup disable", async (cluster) => {
  const node = cluster.node("a");
  for (const command of [setup, ["backup", "disable", "--yes"]]) {
    const before = chosenTimeline(node.pgdata);
    await node.killHost();
    for (const name of readdirSync(repository)) rmSync(join(repository, name), { recursive: true, maxRetries: 5 });
    node.startHost();
    await cluster.waitForPrimary(["a"]);
    await doctorReports(cluster, /could not ask the archive.*backup setup.*backup disable/);
    assert.equal(chosenTimeline(node.pgdata), before);
    await succeed(cluster, "a", ...command);
    await waitFor("the timeline to be released", () => chosenTimeline(node.pgdata) > before, 60_000);
  }
});
