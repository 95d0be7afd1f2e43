// Storage stalls that outlast both the lease and pg_replica.unresponsive_timeout.

import assert from "node:assert/strict";
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { SlowDisk } from "../../lab/slow-disk.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { waitForQuorumSet } from "../../support/quorum.js";

const folder = temporaryDirectory();
const disks = new Map(
  ["a", "b", "c"].map((name) => {
    mkdirSync(join(folder, name));
    return [name, new SlowDisk(join(folder, name))];
  }),
);
const { scenario, underLoad } = useCluster({
  settings: { "pg_replica.unresponsive_timeout": "4000", "pg_replica.synchronous": "quorum", fsync: "on" },
  host: (name) => ({ address: "127.0.0.1", environment: disks.get(name)!.environment }),
});
after(() => rmSync(folder, { recursive: true, force: true }));

async function whileStalled(nodes: readonly string[], body: () => Promise<void>): Promise<void> {
  const resumes = nodes.map((name) => disks.get(name)!.stall());
  try {
    await body();
  } finally {
    for (const resume of resumes) resume();
  }
}

/** Pauses failover during the stall, which puts a Raft log write on the stalled disks. */
async function expectLeaseKept(cluster: DemoCluster, stalled: readonly string[], reason: string): Promise<void> {
  const before = await standing(cluster);
  const standby = names(cluster).find((name) => name !== before.primary)!;
  const log = await watchLog(cluster, before.primary);
  let pause: Promise<unknown> | undefined;
  await whileStalled(stalled, async () => {
    pause = ask(cluster, standby, "SELECT pg_replica.pause()").catch(String);
    await waitFor(
      reason,
      async () => (await log()).includes(`within 4000 ms, and ${reason}`) || "the primary has not logged it",
      30_000,
    );
    for (const path of ["primary", "liveness"]) {
      const response = await fetch(`http://127.0.0.1:${cluster.node(before.primary).httpPort}/${path}`);
      assert.equal(response.status, 200, `/${path}: ${await response.text()}`);
    }
  });
  await pause;
  await waitFor("the recovery", async () => (await log()).includes("healthy again") || "not yet", 30_000);
  // The standby applies the entry only after its own disk has resumed, and pause() may have timed out before that.
  await waitFor(`${standby} to apply the pause`, async () => (await cluster.node(standby).view()).paused, 30_000);
  await ask(cluster, standby, "SELECT pg_replica.resume()");
  assert.deepEqual((await standing(cluster)).token, before.token);
}

scenario("the primary keeps its lease when all nodes stall", (cluster) =>
  expectLeaseKept(cluster, names(cluster), "no standby has confirmed that its storage responds"),
);

scenario("a stalled primary honors a pause that it cannot write to its Raft log", async (cluster) =>
  expectLeaseKept(cluster, [(await standing(cluster)).primary], "automatic failover is paused"),
);

underLoad("a primary that stalls alone is replaced without data loss", async (cluster, load) => {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  await whileStalled([before.primary], async () => {
    await cluster.waitForPrimary(names(cluster).filter((name) => name !== before.primary));
  });
  await settle(load, "none");
  expectOnePromotion(before, await standing(cluster));
});
