// @postgres installed
// @long
// Repositories on an SFTP server and in Azure, through an outage of the store, a failover and a restore.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runTool, temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { postponeSchedule, readyToArchive, succeed } from "../../support/backups.js";
import { standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { debianProgram } from "../../support/debian-programs.js";
import { addRow, asClient, losePrimary, rowsEverywhere } from "../../support/restores.js";
import { type AzureStore, type SftpStore, type Store, startAzure, startSftp } from "../../support/stores.js";

// Debian 12's pgBackRest has no SFTP.
const ownPath = process.env.PATH;
const ownVersion = /[\d.]+/.exec(execFileSync("pgbackrest", ["version"], { encoding: "utf8" }))?.[0] ?? "";
const newerPath = [join(debianProgram("pgbackrest"), "../../pgbackrest/path"), ownPath].join(delimiter);
process.env.PATH = newerPath;

const directory = temporaryDirectory();
let sftp: SftpStore;
let azure: AzureStore;

const { scenario } = useCluster({ failoverTimeoutMs: 4000, settings: readyToArchive }, async () => {
  sftp = await startSftp(directory);
  azure = await startAzure(directory);
});
after(async () => {
  await Promise.all([sftp?.service.stop(), azure?.service.stop()]);
  rmSync(directory, { recursive: true });
});

/** Lists the repository without the cluster, which reaches it as a node does. */
async function list(cluster: DemoCluster, ...options: string[]): Promise<string> {
  const { out, err } = await command(cluster, "backup", "list", ...options);
  return out + err;
}

function expectHidden(text: string, secrets: readonly string[]): void {
  for (const secret of secrets) assert(!text.includes(secret), "a secret was shown");
}

/**
 * Commits row 1 in an outage of the store, row 2 on a new primary in that outage, and row 3 after it.
 * @returns the new primary, and a time between the last two rows
 */
async function failOverInOutage(cluster: DemoCluster, { service, repository, secrets }: Store) {
  await asClient(cluster, "DROP TABLE IF EXISTS marks; CREATE TABLE marks (id int PRIMARY KEY)");
  // pgBackRest would otherwise try to connect for minutes.
  const setup = await succeed(
    cluster,
    "a",
    "backup",
    "setup",
    ...repository,
    "--option",
    "io-timeout=10",
    "--no-encryption",
    "--yes",
  );
  assert.match(setup, /took full backup/);
  await service.stop();
  await addRow(cluster, 1);
  (await losePrimary(cluster)).startHost();
  const { primary } = await standing(cluster);
  const time = await addRow(cluster, 2);
  const waitForFindings = (what: string, isReached: (checks: string[]) => boolean) =>
    waitFor(
      what,
      async () => {
        const { findings = [] } =
          (await cluster.node(primary).view()).members.find(({ name }) => name === primary) ?? {};
        return isReached(findings.map(({ check }) => check)) || JSON.stringify(findings);
      },
      240_000,
      500,
    );
  await waitForFindings("the outage to be noticed", (checks) => checks.includes("backup"));
  const { out: doctor } = await pgReplica(cluster, primary, "doctor");
  assert.match(
    doctor.replace(/\s+/g, " "),
    /^\w accepts writes, but [^.]*\. The backups cannot be relied on.*unable to connect to '127\.0\.0\.1:/,
  );

  await service.start();
  await addRow(cluster, 3);
  // The archiver and the agent would otherwise try again only after a minute.
  await asClient(cluster, "SELECT pg_switch_wal()");
  await pgReplica(cluster, primary, "doctor");
  await waitForFindings("archiving to resume", (checks) => !checks.some((check) => /^(backup|archive)/.test(check)));
  await cluster.waitForHealthy(120_000);
  const logs = await Promise.all(cluster.nodes.map((node) => node.logTail(Number.MAX_SAFE_INTEGER)));
  expectHidden([setup, doctor, ...logs].join(), secrets);
  return { primary, time };
}

scenario("a wrong key for Azure and a missing container are explained, and no key is shown", async (cluster) => {
  const [wrongKey, signature] = [randomBytes(32).toString("base64"), azure.sign()];
  const answers = [
    await list(cluster, ...azure.repository, ...azure.withKey(wrongKey)),
    await list(cluster, ...azure.repository, ...azure.withKey(signature)),
    await list(cluster, ...azure.repository, ...azure.withKey(signature, "repo1-azure-key-type=sas")),
    (
      await pgReplica(
        cluster,
        "a",
        "backup",
        "setup",
        ...azure.repository,
        "--repo",
        "azure://mistyped",
        "--no-encryption",
        "--yes",
      )
    ).err,
  ].join("\n");
  assert.match(answers, /403.*Check the access key.*repo1-azure-key-type=sas.*no backups.*Create the container/s);
  expectHidden(answers, [wrongKey, signature.slice(-20), ...azure.secrets]);
});

scenario("a copy from Azure has what was committed around a failover in an outage of the store", async (cluster) => {
  await postponeSchedule(cluster, "a");
  const { primary, time } = await failOverInOutage(cluster, azure);
  const copy = join(directory, "copy");
  await succeed(cluster, primary, "restore", "--into", copy, "--to", time, "--bindir", cluster.bindir);
  try {
    const port = /^(?:.*\n){3}(\d+)/.exec(readFileSync(join(copy, "data/postmaster.pid"), "utf8"))?.[1] ?? "";
    const login = ["-h", copy, "-p", port, "-U", "postgres", "-d", "postgres"];
    assert.equal(await runTool("psql", ["-XAt", ...login, "-c", "SELECT id FROM marks ORDER BY id"]), "1\n2\n");
  } finally {
    await runTool("pg_ctl", ["-D", join(copy, "data"), "-m", "immediate", "stop"]);
  }
});

scenario("an unknown or changed host key and a refused login are explained", async (cluster) => {
  sftp.knowHostBy(null);
  assert.match(await list(cluster, ...sftp.repository), /not found in known hosts.*ssh-keyscan/s);
  sftp.knowHostBy("stranger");
  assert.match(await list(cluster, ...sftp.repository), /mismatch in known hosts.*ssh-keyscan/s);
  sftp.knowHostBy("host");
  sftp.authorize("stranger");
  assert.match(await list(cluster, ...sftp.repository), /authentication failed.*must accept that key/s);
  sftp.authorize("client");
});

scenario("a pgBackRest that cannot check an SFTP server's key is refused", async (cluster) => {
  process.env.PATH = ownPath;
  const answer = await list(cluster, ...sftp.repository).finally(() => {
    process.env.PATH = newerPath;
  });
  const isOld = ownVersion.localeCompare("2.48", "en", { numeric: true }) < 0;
  assert.match(answer, isOld ? /is too old; an SFTP repository needs 2\.48 or later/ : /there are no backups/);
});

scenario("the cluster is restored from SFTP to a time after a failover in an outage of the store", async (cluster) => {
  const { primary, time } = await failOverInOutage(cluster, sftp);
  await succeed(cluster, primary, "restore", "--to", time, "--yes");
  assert.deepEqual(await rowsEverywhere(cluster), [1, 2]);
});

scenario("the primary saves its listings of an SFTP archive", async () => {
  const names = () => readdirSync(join(directory, "sftp/archive"), { recursive: true, encoding: "utf8" });
  await waitFor("the file", () => names().some((name) => name.endsWith("/pg_replica.listings")), 60_000, 500);
});

scenario("a switchover warns of a candidate that cannot use the repository", async (cluster) => {
  const { primary } = await standing(cluster);
  const candidate = cluster.nodes.find(({ name }) => name !== primary) ?? assert.fail();
  // This node's pgBackRest cannot find a key.
  const broken = join(directory, "broken");
  mkdirSync(broken);
  const script = `#!/bin/sh\nPGBACKREST_REPO1_SFTP_PRIVATE_KEY_FILE=/nonexistent PATH='${newerPath}' exec pgbackrest "$@"\n`;
  writeFileSync(join(broken, "pgbackrest"), script, { mode: 0o755 });
  await candidate.stopHost();
  process.env.PATH = [broken, newerPath].join(delimiter);
  candidate.startHost();
  process.env.PATH = newerPath;
  const expected = new RegExp(
    `if ${candidate.name} becomes the primary, WAL archiving .* may stop: cannot use the backup repository`,
  );
  const warns = async () => {
    const { err } = await pgReplica(cluster, primary, "switchover", "--candidate", candidate.name, "--dry-run");
    return expected.test(err) || err;
  };
  await waitFor("the warning", warns, 120_000, 2000);
});
