// In quorum mode, a primary that no standby can stream from is replaced by a node that can commit.

import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, settle, standing } from "../../support/checks.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const { underLoad } = useCluster({
  settings: { "pg_replica.synchronous": "quorum", "pg_replica.unresponsive_timeout": "5s" },
});

underLoad("the primary moves without loss when it refuses replication connections", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const path = join(cluster.node(before.primary).pgdata, "pg_hba.conf");
  await writeFile(path, `host replication all all reject\n${await readFile(path, "utf8")}`);
  await ask(cluster, before.primary, "SELECT pg_reload_conf()");
  const endStreams = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication";
  await waitFor("the streams to end", async () => (await ask(cluster, before.primary, endStreams)).length === 0);

  await load.waitForNewPrimary(before, 20);
  await settle(load, "none");
  const { primary } = await standing(cluster);
  const rows = await ask<{ description: string }>(cluster, primary, "SELECT description FROM pg_replica.history()");
  const moves = rows.map(({ description }) => description).filter((text) => text.includes("too few standbys"));
  assert.deepEqual(moves, [
    `Commits wait because too few standbys can connect to ${before.primary}; moving the primary to ${primary}.`,
  ]);
});
