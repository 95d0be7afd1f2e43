// A rolling upgrade from release 0.4.0, with failovers between the releases, after that release has restored the cluster.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { waitFor } from "../../harness/wait.js";
import { backupsOf, readyToArchive, setUpBackups, succeed } from "../../support/backups.js";
import { backedUpFilesWith } from "../../support/base-backup.js";
import { names, standing } from "../../support/checks.js";
import { deadlineMs } from "../../support/slots.js";
import { testUpgradeFrom } from "./release-upgrade.js";
import { createUnreadSlot, expectUnreadChanges } from "./unread-slot.js";

/** The full backup that the old release took after its restore. */
let oldLabel = "";
const secret = "correct-horse-battery";

const { scenario } = testUpgradeFrom({
  version: "0.4.0",
  commit: "f829121d150558a64e42219cbfd9920224d2d41b",
  protocol: 3,
  settings: { wal_level: "logical", ...readyToArchive },
  // This leaves a repository, and log entries for backups, an operation and a generation.
  prepare: async (cluster) => {
    const file = join(cluster.directory, "passphrase");
    await writeFile(file, secret);
    await setUpBackups(cluster, "--passphrase-file", file);
    const first = (await backupsOf(cluster, "a")).lastBackup?.label;
    await succeed(cluster, "a", "restore", "--to", "latest", "--yes");
    const nextBackup = async () => {
      const { lastBackup, failures } = await backupsOf(cluster, "a");
      return lastBackup?.label === first ? JSON.stringify(failures) : lastBackup;
    };
    oldLabel = (await waitFor("a backup after the restore", nextBackup, deadlineMs)).label;
    await cluster.waitForHealthy(deadlineMs);
    const { primary } = await standing(cluster);
    assert.ok((await backedUpFilesWith(cluster, primary, secret)).includes("pg_replica/pgbackrest.conf"));
    await createUnreadSlot(cluster);
  },
});

scenario("a logical slot from the old release still has its unread changes", expectUnreadChanges);

scenario("every node lists the old release's restore, and the restart that both releases ran", async (cluster) => {
  for (const name of names(cluster)) {
    const operations: Array<{ kind: string; status: string }> = JSON.parse(
      await succeed(cluster, name, "operation", "list", "--format", "json"),
    );
    assert.deepEqual(
      operations.map(({ kind, status }) => `${kind} ${status}`),
      ["restore succeeded", "rolling restart succeeded"],
    );
  }
});

scenario("an incremental backup builds on the old release's full backup, and can be restored", async (cluster) => {
  await succeed(cluster, "a", "backup", "now", "--type", "incr");
  const verified = await succeed(cluster, "a", "backup", "verify", "--directory", cluster.directory);
  assert.match(verified, new RegExp(`${oldLabel}_\\S+I`));
});

scenario("no node's base backup has the passphrase that the old release stored", async (cluster) => {
  for (const name of names(cluster)) assert.deepEqual(await backedUpFilesWith(cluster, name, secret), []);
});
