// A cluster of 0.9.0 that never chose a mode enters quorum mode at the end of its upgrade, and no client notices.
// @postgres installed

import assert from "node:assert/strict";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { settle } from "../../support/checks.js";
import { succeed } from "../../support/commands.js";
import { Load } from "../../support/load.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { buildRelease, currentBuild, Installation } from "./installation.js";

const directory = temporaryDirectory();
const installation = (name: string) => new Installation(join(directory, name));

const { scenario } = useCluster(
  { failoverTimeoutMs: 3000, host: (name) => ({ address: "127.0.0.1", bindir: installation(name).bindir }) },
  async () => {
    const release = await buildRelease("e233c303f3d90865a2e8413287847325b6494f89");
    for (const name of ["a", "b", "c"]) {
      await installation(name).create();
      await installation(name).install(release);
    }
  },
);
after(() => rm(directory, { recursive: true, force: true }));

async function upgrade(cluster: DemoCluster, name: string): Promise<void> {
  await cluster.node(name).stopService();
  await installation(name).install(currentBuild);
  cluster.node(name).startHost();
  await cluster.waitForHealthy();
}

scenario("the mode changes with the last node, and no write fails", async (cluster) => {
  await upgrade(cluster, "b");
  await succeed(cluster, "b", "switchover", "--candidate", "b", "--yes");
  await cluster.waitForHealthy();
  await upgrade(cluster, "a");
  assert.equal((await cluster.node("b").view()).synchronous, "async");

  const load = await Load.start(cluster);
  try {
    await load.waitForSession("b", performance.now());
    await upgrade(cluster, "c");
    await waitForQuorumSet(cluster, 1, 2);
    await load.waitForSession("b", performance.now());
    await settle(load, "none");
    const { refused, breaks, indeterminate } = load.session("b");
    assert.deepEqual({ refused, breaks, indeterminate }, { refused: [], breaks: 0, indeterminate: [] });
  } finally {
    await load.stop();
  }
});
