// A rolling upgrade from release 0.5.0, with failovers between the releases, on a Raft log with entries of protocol version 4.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { secretsDirectory } from "../../../src/storage/secrets.js";
import { waitFor } from "../../harness/wait.js";
import { configure } from "../../support/settings.js";
import { deadlineMs } from "../../support/slots.js";
import { testUpgradeFrom } from "./release-upgrade.js";

const { scenario } = testUpgradeFrom({
  version: "0.5.0",
  commit: "ffde757acec9b71e3cd70b939d35ae8e7e62fcb1",
  protocol: 4,
  // The bootstrap entry needs version 4, and so does the tag that a delayed standby publishes.
  prepare: async (cluster) => {
    const node = cluster.node("b");
    const isDelayed = async () => (await node.view()).members.some(({ tags }) => tags.delayed);
    await configure(cluster, ["c"], { recovery_min_apply_delay: "1h" });
    await waitFor("c to be tagged as delayed", isDelayed, deadlineMs);
    await configure(cluster, ["c"], { recovery_min_apply_delay: "0" });
    await waitFor("the tag to be removed", async () => !(await isDelayed()), deadlineMs);
    await cluster.waitForHealthy(deadlineMs);
    const log = await readFile(join(node.pgdata, "pg_replica", secretsDirectory, "raft-log"));
    assert.ok(log.includes('"delayed":true'), "the first node to be upgraded has the entry in its Raft log");
  },
});

scenario("the lag limit is still an age, as the old release recorded at the bootstrap", async (cluster) => {
  for (const { address, httpPort } of cluster.nodes) {
    const response = await fetch(`http://${address}:${httpPort}/config`);
    assert.equal(((await response.json()) as Record<string, unknown>).maximum_lag_on_failover, -1);
  }
});
