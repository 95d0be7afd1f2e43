// @postgres 16
// A repository on an S3 service, which rclone provides on the loopback address.
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { after } from "node:test";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { archiverOf, backupsOf, readyToArchive, succeed } from "../../support/backups.js";
import { command, pgReplica, psql } from "../../support/commands.js";
import { createCertificate } from "../../support/stores.js";

const directory = temporaryDirectory();
const [key, secret] = ["test-access-key", "test-secret-key"];
const keysFile = join(directory, "keys");
let service: ChildProcess | undefined;
let repository: string[] = [];

async function startService(): Promise<void> {
  const port = await freePort();
  const { certificate, tlsKey } = createCertificate(directory);
  mkdirSync(join(directory, "store/bucket"), { recursive: true });
  const rclone = execFileSync("scripts/rclone.sh", ["--where"], { encoding: "utf8" }).trim();
  const access = [
    "--addr",
    `localhost:${port}`,
    "--auth-key",
    `${key},${secret}`,
    "--cert",
    certificate,
    "--key",
    tlsKey,
  ];
  service = spawn(rclone, ["serve", "s3", "--config", "", ...access, join(directory, "store")], { stdio: "ignore" });
  await once(service, "spawn");
  await waitFor("the S3 service to listen", async () => {
    const socket = connect(port, "localhost");
    await once(socket, "connect").finally(() => socket.destroy());
    return true;
  });
  repository = [
    ...["--repo", "s3://bucket/orders", "--endpoint", `https://localhost:${port}`],
    ...["--option", `repo1-storage-ca-file=${certificate}`, "--options-file", keysFile],
  ];
}

const { scenario } = useCluster({ names: ["a"], settings: readyToArchive }, startService);
after(() => {
  service?.kill();
  rmSync(directory, { recursive: true, force: true });
});

const useKeys = (given: string) => writeFileSync(keysFile, `repo1-s3-key=${key}\nrepo1-s3-key-secret=${given}\n`);

scenario("a wrong key is refused without being shown", async (cluster) => {
  useKeys("wrong-secret-key");
  const { code, err } = await pgReplica(cluster, "a", "backup", "setup", ...repository, "--no-encryption", "--yes");
  assert.notEqual(code, 0);
  assert.match(err, /403.*SignatureDoesNotMatch/);
  assert.doesNotMatch(err, /wrong-secret-key|test-access-key/);
});

scenario("an untrusted certificate and a missing bucket are named", async (cluster) => {
  useKeys(secret);
  const refusal = async (...args: string[]) =>
    (await pgReplica(cluster, "a", "backup", "setup", ...args, "--no-encryption", "--yes")).err;
  const untrusting = repository.filter((word) => !/^--option$|ca-file/.test(word));
  assert.match(await refusal(...untrusting), /unable to verify certificate.*repo1-storage-ca-file/s);
  assert.match(await refusal(...repository, "--repo", "s3://mistyped/orders"), /NoSuchBucket/);
});

scenario(
  "the schedule backs up to S3 and verifies, and the backups can be listed without the cluster",
  async (cluster) => {
    useKeys(secret);
    const isChangedBy = async (...options: string[]) =>
      JSON.parse(await succeed(cluster, "a", "backup", "setup", ...repository, "--format", "json", ...options)).changed;
    const { err: refusal } = await pgReplica(cluster, "a", "backup", "setup", ...repository, "--yes");
    assert.match(refusal, /would not be encrypted.*--passphrase-file.*--no-encryption/s);
    assert.deepEqual(readdirSync(join(directory, "store/bucket")), []);
    assert.equal(await isChangedBy("--no-encryption", "--yes"), true);
    assert.equal(await isChangedBy("--option", "compress-level=1", "--dry-run"), true);
    assert.equal(await isChangedBy("--yes"), false);
    assert.deepEqual(readdirSync(join(directory, "store/bucket/orders")), ["archive", "backup"]);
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
