/** Archives a backlog of full segments to S3 and replays it, with default settings, against a pgBackRest that is tuned for both. */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { readControlFile } from "../../src/postgres/formats/control-file.js";
import { createCluster } from "../../test/harness/cluster.js";
import { bindir, own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { archiverOf, postponeSchedule, readyToArchive, succeed } from "../../test/support/backups.js";
import { asClient } from "../../test/support/restores.js";
import { startS3 } from "../../test/support/stores.js";
import { note, unlessStopped } from "../lib/run.js";
import { Relay } from "./relay.js";
import { limitMs, pgCtl, plainServer, run, timed } from "./tools.js";

const targetFactor = 1.2;
const tuning = ["archive-async=y", "process-max=8", "archive-get-queue-max=1GiB"];
/** Nearly fills a segment with rows that compress to about a fifth. */
const fillSql = "INSERT INTO filler SELECT repeat(md5(random()::text), 4) FROM generate_series(1, 80000)";

function result(name: string, stockMs: number, managedMs: number) {
  const ratio = Number((managedMs / stockMs).toFixed(2));
  note(`${name}: ${managedMs} ms, against ${stockMs} ms`);
  return { name, stockMs, managedMs, ratio, held: ratio <= targetFactor };
}

function queueOf(pgdata: string): string[] {
  return readdirSync(join(pgdata, "pg_wal/archive_status")).filter((name) => name.endsWith(".ready"));
}

/** Returns the options for a configuration with the cluster's repository, and with `tuning` in place of its defaults. */
async function stockOptions(pgdata: string, directory: string): Promise<string[]> {
  const config = join(directory, "stock.conf");
  const script = `sed -e '/^\\[global:/,/^$/d' -e "s#^\\(lock\\|spool\\)-path=.*#\\1-path=$2.work#" -e '/^\\[global\\]/a ${tuning.join("\\n")}' "$1" >"$2"`;
  await run("sh", "-c", script, "sh", join(pgdata, "pg_replica/pgbackrest.conf"), config);
  return [`--config=${config}`, "--stanza=main"];
}

/** pgBackRest alone gets links to the same files, and another path in the bucket. A loop stands in for the archiver. */
async function compareArchiving(cluster: DemoCluster, directory: string, stock: readonly string[], backlog: number) {
  const { pgdata } = cluster.node("a");
  const [archiver, copy] = [archiverOf(cluster.node("a")), join(directory, "queue")];
  await waitFor("the archiver", () => queueOf(pgdata).length === 0, limitMs);
  process.kill(archiver, "SIGSTOP");
  let stockMs: number;
  try {
    while (queueOf(pgdata).length < backlog) await asClient(cluster, fillSql);
    await asClient(cluster, "CHECKPOINT");
    await run("sh", "-c", 'mkdir "$2" && cp -al "$1/global" "$1/pg_wal" "$2"', "sh", pgdata, copy);
    const options = [...stock, "--repo1-path=/stock", `--pg1-path=${copy}`];
    await run("pgbackrest", ...options, "--no-online", "stanza-create");
    const loop = `cd "$0"; for ready in pg_wal/archive_status/*.ready; do
      name=\${ready##*/}; pgbackrest "$@" archive-push "pg_wal/\${name%.ready}" && rm "$ready" || exit; done`;
    stockMs = await timed(() => run("sh", "-c", loop, copy, ...options));
  } finally {
    process.kill(archiver, "SIGCONT");
  }
  const managedMs = await timed(() => waitFor("the archiver", () => queueOf(pgdata).length === 0, limitMs, 20));
  return result("archiving", stockMs, managedMs);
}

/** Returns how long the server in `data` was in recovery during `restore`, and stops it. */
async function recoveryMs(data: string, restore: () => Promise<unknown>): Promise<number> {
  const isRecovering = () =>
    existsSync(join(data, "postmaster.pid")) && readControlFile(data).state === "in archive recovery";
  const watch = async () => {
    await waitFor("recovery to begin", isRecovering, limitMs, 20);
    return timed(() => waitFor("recovery to end", () => !isRecovering(), limitMs, 20));
  };
  const [ms] = await Promise.all([watch(), restore()]).finally(() =>
    pgCtl(data, "-m", "immediate", "stop").catch(() => undefined),
  );
  return ms;
}

async function compareReplay(cluster: DemoCluster, directory: string, stock: readonly string[]) {
  const [data, copy] = [join(directory, "stock"), join(directory, "copy")];
  const stockMs = await recoveryMs(data, async () => {
    await run("pgbackrest", ...stock, "--archive-mode=off", `--pg1-path=${data}`, "restore");
    await pgCtl(data, "-l", join(directory, "log"), "-o", plainServer(directory), "start");
  });
  const restore = () => succeed(cluster, "a", "restore", "--into", copy, "--to", "latest", "--bindir", bindir);
  return result("replay", stockMs, await recoveryMs(join(copy, "data"), restore));
}

export async function measureWal(directory: string, backlog: number, roundTripMs: number) {
  own(directory);
  const s3 = await startS3(directory);
  const relay = new Relay(s3.port);
  const port = await relay.listen();
  const repository = s3.repository.map((word) => word.replace(`:${s3.port}`, `:${port}`));
  const cluster = await createCluster({ names: ["a"], failoverTimeoutMs: 20_000, settings: readyToArchive });
  const work = async () => {
    await cluster.start();
    process.env.PGPASSFILE = cluster.passfile;
    await asClient(cluster, "CREATE TABLE filler (line text) WITH (autovacuum_enabled = off)");
    await postponeSchedule(cluster, "a");
    await succeed(cluster, "a", "backup", "setup", ...repository, "--no-encryption", "--yes");
    const stock = await stockOptions(cluster.node("a").pgdata, directory);
    relay.roundTripMs = roundTripMs;
    return [await compareArchiving(cluster, directory, stock, backlog), await compareReplay(cluster, directory, stock)];
  };
  return unlessStopped(work()).finally(async () => {
    relay.roundTripMs = 0;
    await cluster.destroy();
    await s3.service.stop();
  });
}
