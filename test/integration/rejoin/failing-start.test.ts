// A standby returns without the files that it needs to start.

import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { failedStarts } from "../../../src/postgres/prepare/last-start.js";
import { voteOnlyFile } from "../../../src/postgres/prepare/state.js";
import { own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { prepareAfterFailedStart } from "../../support/failed-start.js";
import { configureAll } from "../../support/settings.js";

const { scenario } = useCluster({});

scenario(
  "reinit reaches standbys whose servers exit at every start, although their votes are not needed",
  async (cluster) => {
    const { primary } = await standing(cluster);
    const standbys = cluster.nodes.filter(({ name }) => name !== primary);
    for (const [index, { name, pgdata }] of standbys.entries()) {
      await cluster.node(name).killHost();
      // Without pg_control, the postmaster exits at once. With a damaged backup_label, the startup process does.
      if (index === 0) rmSync(join(pgdata, "global/pg_control"));
      else {
        writeFileSync(join(pgdata, "backup_label"), "damaged");
        own(join(pgdata, "backup_label"));
      }
      cluster.node(name).startHost();
      const isRetried = async () => failedStarts(pgdata, join(pgdata, "pg_replica")) >= 3 || "it has not";
      await waitFor(`${name} to fail three times`, isRetried, 60_000);
      const { code, err } = await pgReplica(cluster, primary, "reinit", name, "--yes", "--wait", "--timeout=120");
      assert.equal(code, 0, err);
      await cluster.waitForHealthy(60_000);
    }
  },
);

scenario("a failed start is tried again within the lease if the other nodes are down", async (cluster) => {
  // This lease outlasts the test.
  const leaseMs = 600_000;
  const node = cluster.node("b");
  await configureAll(cluster, { "pg_replica.failover_timeout_ms": String(leaseMs) });
  await waitFor("the longer lease", async () => (await node.view()).leaseMs === leaseMs);
  const saved = join(node.pgdata, "pg_replica", voteOnlyFile);
  await waitFor("the setting to be saved", () => readFileSync(saved, "utf8").includes(String(leaseMs)));
  await Promise.all(cluster.nodes.map((each) => each.killHost()));
  const { code, err } = await prepareAfterFailedStart(cluster, node);
  assert.match(err, /votes until the start is done/);
  assert.equal(code, 0, err);
});
