// An upgrade from the previous major version to the newest.
// @postgres 19

import assert from "node:assert/strict";
import { dataMajor } from "../../../src/postgres/formats/versions.js";
import { TestPooler } from "../../clients/pooler.js";
import { bindir, major } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { succeed } from "../../support/commands.js";
import {
  bindirOf,
  createTables,
  expectSameContents,
  underPgbench,
  waitUntilSettled,
} from "../../support/major-upgrade.js";
import { roles, switchOver } from "../../support/slots.js";

const { scenario } = useCluster({
  bindir: bindirOf(major - 1),
  failoverTimeoutMs: 10_000,
  replicationUser: "replicator",
});

scenario("under pgbench, an upgrade to the newest version causes no error and loses no row", async (cluster) => {
  const { primary, next } = await roles(cluster);
  await createTables(cluster, 1);
  const pooler = await TestPooler.start(cluster);
  const load = await underPgbench(pooler, 10, async () => {
    const options = ["--new-bindir", bindir, "--max-pause", "300", "--drain-timeout", "60", "--no-rehearsal", "--yes"];
    const text = await succeed(cluster, primary, "upgrade", "--to", String(major), ...options);
    assert.doesNotMatch(text, /cloned again/);
  }).finally(() => pooler.stop());
  assert.deepEqual({ clientErrors: load.clientErrors, lost: load.lost }, { clientErrors: 0, lost: 0 }, load.output);

  await waitUntilSettled(cluster);
  for (const { pgdata } of cluster.nodes) assert.equal(dataMajor(pgdata), major);
  await switchOver(cluster, next);
  await expectSameContents(cluster);
});
