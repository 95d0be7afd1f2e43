// A rolling upgrade from release 0.8.0, with failovers between the releases. The old release writes an entry of peer protocol 5,
// takes a backup to an SFTP server, and has a doubtful database.
// @postgres installed
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import type { HistoryEntry } from "../../../src/control/state/control-state.js";
import { differencesFile, saveDifferences } from "../../../src/storage/differences.js";
import { own, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { backupsOf, postponeSchedule, readyToArchive, succeed } from "../../support/backups.js";
import { ask, names, standing } from "../../support/checks.js";
import { collect, pgReplica } from "../../support/commands.js";
import { debianProgram } from "../../support/debian-programs.js";
import { deadlineMs } from "../../support/slots.js";
import { type SftpStore, startSftp } from "../../support/stores.js";
import { lastUpgradedHost, testUpgradeFrom } from "./release-upgrade.js";

// Debian 12's pgBackRest has no SFTP.
process.env.PATH = [join(debianProgram("pgbackrest"), "../../pgbackrest/path"), process.env.PATH].join(delimiter);

const storeDirectory = temporaryDirectory();
let sftp: SftpStore | undefined;
/** The full backup that the old release took. */
let oldLabel: string;
/** The history entry of the switchover that the old release canceled. */
let canceled: HistoryEntry;

const { scenario } = testUpgradeFrom({
  version: "0.8.0",
  commit: "adee32c3dc018b6f91854f306de23381fe13cb5f",
  protocol: 5,
  settings: readyToArchive,
  prepare: async (cluster) => {
    await cancelSwitchover(cluster);
    await backUpToSftp(cluster);
  },
  // Not earlier, because a failover avoids a node with a doubtful database.
  prepareLastNode: recordDoubt,
});

after(async () => {
  await sftp?.service.stop();
  rmSync(storeDirectory, { recursive: true });
});

const oldRelease = (cluster: DemoCluster, ...args: string[]) =>
  collect(cluster.spawn([...args, "--socket", cluster.node("a").socketPath], "pipe", lastUpgradedHost()));

async function findCanceled(cluster: DemoCluster, node: string): Promise<HistoryEntry | undefined> {
  return (await cluster.node(node).view()).history.find(({ kind }) => kind === "cancelHandover");
}

/** An open transaction makes the drain time out. The entry for that has a fact, and so needs protocol 5. */
async function cancelSwitchover(cluster: DemoCluster): Promise<void> {
  await withClient(serverConfig(cluster, cluster.node("a")), async (client) => {
    await client.query("BEGIN; CREATE TABLE unfinished ()");
    const { code, err } = await oldRelease(cluster, "switchover", "--drain-timeout=1", "--yes");
    assert.equal(code, 1, err);
  });
  canceled = await waitFor("the entry of the canceled switchover", () => findCanceled(cluster, "a"), deadlineMs);
  assert.deepEqual(canceled.fact, { kind: "drainTimeout" });
}

async function backUpToSftp(cluster: DemoCluster): Promise<void> {
  sftp = await startSftp(storeDirectory);
  await postponeSchedule(cluster, "a");
  const { code, err } = await oldRelease(cluster, "backup", "setup", ...sftp.repository, "--yes");
  assert.equal(code, 0, err);
  oldLabel = (await backupsOf(cluster, "a")).lastBackup?.label ?? assert.fail("there is no first backup");
}

/** A clone records a doubt only in a race, so this writes the record. The old agent of "a" must accept it. */
async function recordDoubt(cluster: DemoCluster): Promise<void> {
  await ask(cluster, (await standing(cluster)).primary, "CREATE DATABASE archive");
  const node = cluster.node("a");
  const stateDir = join(node.pgdata, "pg_replica");
  await saveDifferences(stateDir, [{ database: "archive", table: null, isDoubt: true }]);
  own(differencesFile(stateDir));
  node.killAgent();
  const isReported = async () => {
    const { members } = await cluster.node("b").view();
    return members.some(({ findings }) => findings?.some(({ check }) => check === "compare"));
  };
  await waitFor("the old agent to report the doubt", isReported, deadlineMs);
  await cluster.waitForHealthy(deadlineMs);
}

async function recordedProblems(cluster: DemoCluster): Promise<string[]> {
  const { out } = await pgReplica(cluster, "a", "doctor", "-f", "json");
  const { findings } = JSON.parse(out) as { findings: Diagnosis[] };
  return findings.filter(({ check }) => check === "compare").map(({ node, problem }) => `${node}: ${problem}`);
}

scenario("every node has the old release's entry of protocol 5", async (cluster) => {
  for (const name of names(cluster)) assert.deepEqual(await findCanceled(cluster, name), canceled);
});

scenario("the old release's doubtful database is shown, and a comparison clears it", async (cluster) => {
  assert.match((await recordedProblems(cluster)).join("\n"), /^a: its data may differ in database "archive"[^\n]*$/);
  await succeed(cluster, "b", "compare", "-d", "archive", "--node", "a");
  assert.deepEqual(await recordedProblems(cluster), []);
});

scenario("an incremental backup builds on the old release's backup on the SFTP server", async (cluster) => {
  await succeed(cluster, "a", "backup", "now", "--type", "incr");
  const verified = await succeed(cluster, "a", "backup", "verify", "--directory", cluster.directory);
  assert.match(verified, new RegExp(`${oldLabel}_\\S+I`));
});
