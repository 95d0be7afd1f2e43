// With two of three hosts down, no node accepts writes until a second one returns.

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { failoverTimeoutMs, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";

// Writes are refused only after this wait.
const { underLoad } = useCluster({ settings: { "pg_replica.lease_wait": "4s" } });

async function expectNoMajorityReported(cluster: DemoCluster, node: string): Promise<void> {
  await waitFor(
    `${node} to notice that it is alone`,
    async () => {
      const { quorum, members } = await cluster.node(node).view();
      if (quorum) return "it still counts on a majority";
      // The two hosts do not die at the same instant, so the node can miss its leader before it misses the other member.
      // A member counts as missing after a third of a lease.
      const heard = members.find(
        ({ name, lastSeenMs }) => name !== node && lastSeenMs !== null && lastSeenMs <= failoverTimeoutMs / 3,
      );
      return heard === undefined || `it has recently heard from ${heard.name}`;
    },
    10 * failoverTimeoutMs,
  );
  const pretty = await pgReplica(cluster, node, "list");
  assert.equal(pretty.code, 0, pretty.err);
  assert.match(pretty.out, new RegExp(`${node} cannot reach a majority of the members`));
  const json = await pgReplica(cluster, node, "list", "-f", "json");
  assert.equal((JSON.parse(json.out) as { quorum: boolean }).quorum, false);
}

underLoad("a primary without a majority fences itself, and resumes when one standby returns", async (cluster, load) => {
  const before = await standing(cluster);
  const [first, second] = names(cluster).filter((name) => name !== before.primary);
  assert(first !== undefined && second !== undefined);
  await Promise.all([first, second].map((name) => cluster.node(name).killHost()));
  const aloneMs = performance.now();
  await load.waitForRefusal(before.primary, aloneMs);
  const [lease] = await ask(cluster, before.primary, "SELECT fenced, remaining_ms FROM pg_replica.lease()");
  assert.deepEqual(lease, { fenced: true, remaining_ms: "0" });
  await expectNoMajorityReported(cluster, before.primary);
  const { acknowledged, refused } = load.session(before.primary);
  const fencedMs = refused.find(({ sentMs }) => sentMs >= aloneMs)?.sentMs ?? 0;
  assert(!acknowledged.some(({ sentMs }) => sentMs > fencedMs), "once fenced, it acknowledges nothing");
  const returnedMs = performance.now();
  cluster.node(first).startHost();
  await load.waitForClient(returnedMs);
  cluster.node(second).startHost();
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary takes up its lease again");
});

underLoad(
  "a standby without a majority is not promoted, and writes resume when a second node returns",
  async (cluster, load) => {
    const before = await standing(cluster);
    const [left, returning] = names(cluster).filter((name) => name !== before.primary);
    assert(left !== undefined && returning !== undefined);
    await Promise.all([before.primary, returning].map((name) => cluster.node(name).killHost()));
    const aloneMs = performance.now();
    await expectNoMajorityReported(cluster, left);
    // It has had all the time that a failover takes, and more.
    await waitFor(
      "three lease times to pass",
      () => performance.now() - aloneMs >= 3 * failoverTimeoutMs,
      4 * failoverTimeoutMs,
    );
    assert.deepEqual(await ask(cluster, left, "SELECT pg_is_in_recovery() AS standby"), [{ standby: true }]);
    assert.deepEqual(load.session(left).acknowledged, []);
    cluster.node(returning).startHost();
    await load.waitForNewPrimary(before);
    cluster.node(before.primary).startHost();
    await settle(load, "unreplicated");
  },
);
