// Restarts in place while something holds up the shutdown. Node a is the primary throughout.

import assert from "node:assert/strict";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { own, temporaryDirectory } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freezeReceivers } from "../../support/freeze.js";
import { fillUnlogged, unloggedRows } from "../../support/unlogged.js";

const archive = temporaryDirectory();
own(archive);
/** archive_command polls while this file exists. */
const away = join(archive, "away");

const { scenario } = useCluster({
  failoverTimeoutMs: 3000,
  settings: {
    archive_mode: "on",
    archive_command: `while test -e ${away}; do sleep 0.2; done; touch ${archive}/%f`,
    wal_sender_timeout: "0",
  },
});
after(() => rmSync(archive, { recursive: true }));

/** Checks that the server did not go through recovery, and returns its log. */
async function restartInPlace(cluster: DemoCluster): Promise<string> {
  const before = await standing(cluster);
  const log = await watchLog(cluster, "a");
  const { code, err } = await pgReplica(cluster, "b", "restart", "a", "--in-place", "--yes");
  assert.equal(code, 0, err);
  assert.equal((await standing(cluster)).timeline, before.timeline);
  assert.equal(await unloggedRows(cluster, "a"), 1000);
  return log();
}

scenario("a restart in place ends a hanging archive_command, and the WAL is archived later", async (cluster) => {
  await fillUnlogged(cluster, "a");
  writeFileSync(away, "");
  const [switched] = await ask<{ file: string }>(cluster, "a", "SELECT pg_walfile_name(pg_switch_wal()) AS file");
  const archived = join(archive, switched?.file ?? "");
  try {
    const log = await restartInPlace(cluster);
    assert.match(log, /no progress for \d+ s, waiting for process \d+ \(archiver.*its checkpoint is complete/);
    assert.equal(existsSync(archived), false);
  } finally {
    rmSync(away);
  }
  await waitFor("the segment to be archived", () => existsSync(archived), 60_000);
});

scenario("a restart in place disconnects a standby that has stopped reading", async (cluster) => {
  await fillUnlogged(cluster, "a");
  const receivers = await freezeReceivers(cluster, ["c"]);
  try {
    // More than the socket buffers hold, so that the WAL sender keeps the checkpoint from starting.
    await ask(cluster, "a", "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 24000000))");
    const log = await restartInPlace(cluster);
    assert.match(log, /asking process \d+ \(walsender [^,]*\) to exit/);
    assert.doesNotMatch(log, /immediate shutdown/);
  } finally {
    receivers.thaw();
  }
  await cluster.waitForHealthy();
});
