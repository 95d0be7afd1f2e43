// A cluster of 0.9.0 that never chose a mode enters quorum mode at the end of its upgrade, and no client notices.
// @postgres installed

import assert from "node:assert/strict";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { settle } from "../../support/checks.js";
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

scenario("the mode changes when the last node has started, and no write fails", async (cluster) => {
  for (const name of ["c", "b", "a"]) {
    await cluster.node(name).stopService();
    await installation(name).install(currentBuild);
  }
  for (const name of ["a", "b"]) cluster.node(name).startHost();
  const primary = await cluster.waitForPrimary(["a", "b"]);
  assert.equal((await primary.view()).synchronous, "async");

  const load = await Load.start(cluster);
  try {
    await load.waitForSession(primary.name, performance.now());
    cluster.node("c").startHost();
    await waitForQuorumSet(cluster, 1, 2);
    await load.waitForSession(primary.name, performance.now());
    await settle(load, "none");
    const { refused, breaks, indeterminate } = load.session(primary.name);
    assert.deepEqual({ refused, breaks, indeterminate }, { refused: [], breaks: 0, indeterminate: [] });
  } finally {
    await load.stop();
  }
});
