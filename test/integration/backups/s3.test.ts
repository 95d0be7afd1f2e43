// @postgres 16
// A repository on an S3 service, which rclone provides on the loopback address.
import assert from "node:assert/strict";
import { existsSync, readdirSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runningPids, startTimeOf, titleOf } from "../../../src/postgres/os/processes.js";
import { filesToArchive } from "../../../src/postgres/wal/archive-status.js";
import { backgroundTransfers, transferDirectory } from "../../../src/postgres/wal/background-transfers.js";
import { bindir, major, runTool, temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { fillSegment } from "../../support/archives.js";
import { archiverOf, backupsOf, readyToArchive, succeed } from "../../support/backups.js";
import { command, pgReplica, psql } from "../../support/commands.js";
import { type S3Store, startS3 } from "../../support/stores.js";

const directory = temporaryDirectory();
const secret = "test-secret-key";
let store: S3Store;
let repository: readonly string[] = [];

const { scenario } = useCluster({ names: ["a"], settings: readyToArchive }, async () => {
  store = await startS3(directory);
  repository = store.repository;
});
after(async () => {
  await store?.service.stop();
  rmSync(directory, { recursive: true, force: true });
});

scenario("a wrong key is refused without being shown", async (cluster) => {
  store.useSecret("wrong-secret-key");
  const { code, err } = await pgReplica(cluster, "a", "backup", "setup", ...repository, "--no-encryption", "--yes");
  assert.notEqual(code, 0);
  assert.match(err, /403.*SignatureDoesNotMatch/);
  assert.doesNotMatch(err, /wrong-secret-key|test-access-key/);
});

scenario("an untrusted certificate and a missing bucket are named", async (cluster) => {
  store.useSecret(secret);
  const refusal = async (...args: string[]) =>
    (await pgReplica(cluster, "a", "backup", "setup", ...args, "--no-encryption", "--yes")).err;
  const untrusting = repository.filter((word) => !/^--option$|ca-file/.test(word));
  assert.match(await refusal(...untrusting), /unable to verify certificate.*repo1-storage-ca-file/s);
  assert.match(await refusal(...repository, "--repo", "s3://mistyped/orders"), /NoSuchBucket/);
});

scenario(
  "the schedule backs up to S3 and verifies, and the backups can be listed without the cluster",
  async (cluster) => {
    store.useSecret(secret);
    const isChangedBy = async (...options: string[]) =>
      JSON.parse(await succeed(cluster, "a", "backup", "setup", ...repository, "--format", "json", ...options)).changed;
    const { err: refusal } = await pgReplica(cluster, "a", "backup", "setup", ...repository, "--yes");
    assert.match(refusal, /would not be encrypted.*--passphrase-file.*--no-encryption/s);
    assert.deepEqual(readdirSync(store.bucket), []);
    assert.equal(await isChangedBy("--no-encryption", "--yes"), true);
    assert.equal(await isChangedBy("--option", "compress-level=1", "--dry-run"), true);
    assert.equal(await isChangedBy("--yes"), false);
    assert.deepEqual(readdirSync(join(store.bucket, "orders")), ["archive", "backup"]);
    await succeed(
      cluster,
      "a",
      "config",
      "set",
      "backup.verify_every=1d",
      `backup.scratch_directory=${directory}`,
      "--yes",
    );
    await waitFor(
      "the scheduled verification",
      async () => {
        const { lastVerification, failures } = await backupsOf(cluster, "a");
        return lastVerification ?? JSON.stringify(failures);
      },
      120_000,
      250,
    );
    const { out, err } = await command(cluster, "backup", "list", ...repository);
    assert.match(out, /Backups in s3:\/\/bucket\/orders.*full.*Timeline \d can be restored from/s, err);
  },
);

scenario("backup cancel ends a backup that waits for the archiver", async (cluster) => {
  const archiver = archiverOf(cluster.node("a"));
  process.kill(archiver, "SIGSTOP");
  try {
    const sessions = async () =>
      (
        await psql(
          cluster,
          cluster.connectionString(),
          "SELECT count(*) FROM pg_stat_activity WHERE application_name ~ '^pgBackRest'",
        )
      ).out;
    await succeed(cluster, "a", "backup", "now", "--no-wait");
    await waitFor("pgBackRest to connect", async () => (await sessions()) === "1", 60_000, 200);
    assert.equal(await succeed(cluster, "a", "backup", "cancel"), "canceled the full backup");
    await waitFor("pgBackRest to end", async () => (await sessions()) === "0", 30_000, 200);
  } finally {
    process.kill(archiver, "SIGCONT");
  }
});

/** The segment's path in the store, or undefined. */
function stored(segment: string): string | undefined {
  const folder = join(store.bucket, `orders/archive/main/${major}-1`, segment.slice(0, 16));
  const name = (existsSync(folder) ? readdirSync(folder) : []).find((name) => name.startsWith(`${segment}-`));
  return name && join(folder, name);
}

async function fillSegments(cluster: DemoCluster, count: number): Promise<string[]> {
  const names: string[] = [];
  while (names.length < count) names.push(await fillSegment(cluster, "a"));
  return names;
}

/** Leaves the store hanging. Returns the queued segments, and the background processes that wait for the store. */
async function hangArchiving(cluster: DemoCluster) {
  const { pgdata } = cluster.node("a");
  const background = () => backgroundTransfers(transferDirectory(pgdata));
  await waitFor("the archiver", () => filesToArchive(pgdata).length + background().length === 0, 60_000);
  store.service.signal("SIGSTOP");
  const segments = await fillSegments(cluster, 6);
  await waitFor("the background process", () => background().length > 0, 30_000);
  const pids = background();
  return {
    segments,
    waitForEnd: () => waitFor("its end", () => pids.every((pid) => startTimeOf(pid) === null), 30_000),
  };
}

async function requireArchived(cluster: DemoCluster, segments: readonly string[]): Promise<void> {
  await waitFor("the archiver", () => filesToArchive(cluster.node("a").pgdata).length === 0, 45_000);
  assert.deepEqual(
    segments.filter((name) => stored(name) === undefined),
    [],
  );
}

scenario("a restart ends the background archiving, and believes nothing that it has left", async (cluster) => {
  const node = cluster.node("a");
  const { segments, waitForEnd } = await hangArchiving(cluster);
  try {
    await node.stopService("immediate");
    assert.notDeepEqual(backgroundTransfers(transferDirectory(node.pgdata)), []);
    writeFileSync(join(transferDirectory(node.pgdata), `archive/main/out/${segments.at(-1)}.ok`), "");
    node.startHost();
    await waitForEnd();
  } finally {
    store.service.signal("SIGCONT");
  }
  await cluster.waitForHealthy(60_000);
  await requireArchived(cluster, segments);
});

scenario("archiving that hangs begins again when the settings change", async (cluster) => {
  const { segments, waitForEnd } = await hangArchiving(cluster);
  const { pgdata } = cluster.node("a");
  // The agent writes the file again, as it does for new settings.
  await runTool("/bin/sh", ["-c", 'echo "# edited" >>"$0"', join(pgdata, "pg_replica/pgbackrest.conf")]);
  await waitForEnd().finally(() => store.service.signal("SIGCONT"));
  await requireArchived(cluster, segments);
});

scenario("a restore ends at a missing segment only if it is told to", async (cluster) => {
  await succeed(cluster, "a", "backup", "now");
  const sql = async (text: string) => (await psql(cluster, cluster.connectionString(), text)).out;
  const segments = await fillSegments(cluster, 9);
  await sql("CREATE TABLE marks AS SELECT 'before' AS mark");
  segments.push(...(await fillSegments(cluster, 1)));
  await sql("INSERT INTO marks VALUES ('after')");
  segments.push(...(await fillSegments(cluster, 3)));
  await requireArchived(cluster, segments);
  const missing = segments.at(-3) ?? "";
  rmSync(stored(missing) ?? "");
  // The restore would otherwise wait for the missing one.
  const earlier = new Date(Date.now() - 600_000);
  for (const name of segments.slice(-2)) utimesSync(stored(name) ?? "", earlier, earlier);
  // rclone keeps its listings.
  await store.service.stop();
  await store.service.start();
  assert.match(await succeed(cluster, "a", "backup", "list"), /Timeline \d can be restored from/);
  const copy = join(directory, "copy");
  const into = ["restore", "--into", copy, "--bindir", bindir, ...repository];
  const refusal = await command(cluster, ...into, "--to", "latest");
  assert.notEqual(refusal.code, 0);
  const choice = /has a gap.*(--to \S+ --timeline \d+)/s.exec(refusal.err)?.[1] ?? assert.fail(refusal.err);
  const { code, out, err } = await command(cluster, ...into, ...choice.split(" "));
  try {
    assert.equal(code, 0, err);
    const dsn = `host=${copy} port=5432 dbname=postgres user=${/ -U (\S+)/.exec(out)?.[1]}`;
    assert.equal((await psql(cluster, dsn, "SELECT string_agg(mark, ',') FROM marks")).out, "before");
  } finally {
    await runTool(join(bindir, "pg_ctl"), ["-D", join(copy, "data"), "-m", "immediate", "stop"]).catch(() => undefined);
  }
  assert.deepEqual(
    runningPids()
      .map(titleOf)
      .filter((title) => title.includes(`--pg1-path=${copy}`)),
    [],
  );
  assert.equal(existsSync(join(copy, "data/pg_replica.recovery")), false);
});

scenario("the primary knows of a gap if a segment that it has just archived is missing", async (cluster) => {
  await succeed(cluster, "a", "backup", "now");
  const isRecoverable = async () => (await backupsOf(cluster, "a")).recoverable !== null;
  await waitFor("the listed times", isRecoverable, 60_000, 250);
  const segments = await fillSegments(cluster, 3);
  await requireArchived(cluster, segments);
  rmSync(stored(segments[1] ?? "") ?? "");
  await store.service.stop();
  await store.service.start();
  // The primary reads the repository when it records a new configuration there.
  await succeed(cluster, "a", "config", "set", "backup.verify_every=2d", "--yes");
  await waitFor("the gap", async () => !(await isRecoverable()), 60_000, 250);
});
