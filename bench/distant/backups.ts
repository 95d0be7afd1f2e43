/** A restore and two backups over SFTP, each against pgBackRest's own. The archive has a long run of WAL between two full backups. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { readControlFile } from "../../src/postgres/formats/control-file.js";
import { createCluster } from "../../test/harness/cluster.js";
import { bindir, major, own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { backupsOf, postponeSchedule, readyToArchive, succeed } from "../../test/support/backups.js";
import { addOldSegments, nameOfSegment } from "../../test/support/old-wal.js";
import { addRow, asClient } from "../../test/support/restores.js";
import { startSftp } from "../../test/support/stores.js";
import { note, unlessStopped } from "../lib/run.js";
import { Relay } from "./relay.js";
import { limitMs, pgCtl, plainServer, run, timed } from "./tools.js";

const target = { factor: 1.5, allowanceMs: 10_000 };
/** With the two full backups, the middle of what the default schedule keeps. */
const incrementalBackups = 8;

const archiveIn = (directory: string) => join(directory, `sftp/archive/main/${major}-1`);

/** Takes the older backup of a node that has not started yet, and then skips its WAL forward to `segment`. */
async function age(directory: string, pgdata: string, segment: number): Promise<void> {
  const config = join(directory, "first.conf");
  const options = [`repo1-path=${directory}/sftp`, `lock-path=${directory}`, "log-level-file=off", "start-fast=y"];
  const server = [`pg1-path=${pgdata}`, `pg1-socket-path=${directory}`];
  writeFileSync(config, ["[global]", ...options, "repo1-bundle=y", "[main]", ...server, ""].join("\n"));
  writeFileSync(join(directory, "hba.conf"), "local all all trust\n");
  const stanza = [`--config=${config}`, "--stanza=main"];
  const archiving = `-c archive_mode=on -c archive_command='pgbackrest ${stanza.join(" ")} archive-push %p'`;
  const settings = `${plainServer(directory)} -c hba_file=${directory}/hba.conf`;
  const start = (more: string) => pgCtl(pgdata, "-l", join(directory, "log"), "-o", `${settings} ${more}`, "start");
  await run("pgbackrest", ...stanza, "--no-online", "stanza-create");
  await start(archiving);
  await run("pgbackrest", ...stanza, "backup").finally(() => pgCtl(pgdata, "stop"));
  const archived = readdirSync(join(archiveIn(directory), "0000000100000000")).map((name) => name.slice(16, 24));
  addOldSegments(archiveIn(directory), 1, Number.parseInt(archived.sort().at(-1) ?? "", 16) + 1, segment);
  await run(join(bindir, "pg_resetwal"), "-l", nameOfSegment(1, segment), pgdata);
  await start("-c archive_mode=off");
  await pgCtl(pgdata, "stop");
}

async function compare(name: string, stock: () => Promise<unknown>, managed: () => Promise<unknown>) {
  const [stockMs, managedMs] = [await timed(stock), await timed(managed)];
  note(`${name}: ${managedMs} ms, against ${stockMs} ms`);
  return { name, stockMs, managedMs, held: managedMs <= target.factor * stockMs + target.allowanceMs };
}

async function measure(cluster: DemoCluster, directory: string) {
  const stanza = [`--config=${cluster.node("a").pgdata}/pg_replica/pgbackrest.conf`, "--stanza=main"];
  const time = await addRow(cluster, 1);
  await addRow(cluster, 2);
  const [data, copy] = [join(directory, "stock"), join(directory, "copy")];
  const stockRestore = async () => {
    const recovery = ["--type=time", `--target=${time}`, "--target-action=promote", "--archive-mode=off"];
    await run("pgbackrest", ...stanza, ...recovery, `--pg1-path=${data}`, "restore");
    await pgCtl(data, "-l", join(directory, "log"), "-o", plainServer(directory), "start");
    await waitFor("recovery to end", () => readControlFile(data).state === "in production", limitMs, 50);
  };
  const restore = () => succeed(cluster, "a", "restore", "--into", copy, "--to", time, "--bindir", bindir);
  // pgBackRest needs the target in the archive. pg_replica sees to that itself, so it gets another segment to wait for.
  const last = await asClient(cluster, "SELECT pg_walfile_name(pg_switch_wal())");
  const isArchived = `SELECT last_archived_wal >= '${last}' FROM pg_stat_archiver`;
  await waitFor("the archiver", async () => (await asClient(cluster, isArchived)) === "t", limitMs, 200);
  const stopCopies = () =>
    Promise.allSettled([data, join(copy, "data")].map((path) => pgCtl(path, "-m", "immediate", "stop")));
  const results = [await compare("restore", stockRestore, restore).finally(stopCopies)];
  for (const type of ["incr", "full"]) {
    const stock = () =>
      run("pgbackrest", ...stanza, `--type=${type}`, "--pg1-user=postgres", "--no-expire-auto", "backup");
    results.push(await compare(`${type} backup`, stock, () => succeed(cluster, "a", "backup", "now", "--type", type)));
  }
  return results;
}

export async function measureBackups(directory: string, segments: number, roundTripMs: number) {
  own(directory);
  const sftp = await startSftp(directory);
  const relay = new Relay(sftp.port);
  const throughRelay = (text: string) => text.replace(`:${sftp.port}`, `:${port}`);
  const port = await relay.listen();
  writeFileSync(join(directory, "known_hosts"), throughRelay(readFileSync(join(directory, "known_hosts"), "utf8")));
  const cluster = await createCluster({
    names: ["a"],
    failoverTimeoutMs: 20_000,
    settings: readyToArchive,
    afterInit: ({ pgdata }) => age(directory, pgdata, segments),
  });
  const work = async () => {
    await cluster.start();
    process.env.PGPASSFILE = cluster.passfile;
    await asClient(cluster, "CREATE TABLE marks (id int PRIMARY KEY)");
    await postponeSchedule(cluster, "a");
    await succeed(cluster, "a", "backup", "setup", ...sftp.repository.map(throughRelay), "--no-encryption", "--yes");
    // The cluster's first timeline has begun a directory, which in an old cluster would be filled up to here.
    addOldSegments(archiveIn(directory), 2, segments - (segments % 256), segments);
    for (let count = 0; count < incrementalBackups; count += 1)
      await succeed(cluster, "a", "backup", "now", "--type", "incr");
    note(`restorable: ${JSON.stringify((await backupsOf(cluster, "a")).recoverable)}`);
    // A backup's time is known only to the second.
    await sleep(1000);
    relay.roundTripMs = roundTripMs;
    return measure(cluster, directory);
  };
  return unlessStopped(work()).finally(async () => {
    relay.roundTripMs = 0;
    await cluster.destroy();
    await sftp.service.stop();
  });
}
