// A logical slot that an old release creates, and that nobody reads until the upgrade is over.

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { ask, standing } from "../../support/checks.js";
import { consume, insert, numbers, waitForCopies } from "../../support/slots.js";

export async function createUnreadSlot(cluster: DemoCluster): Promise<void> {
  await ask(cluster, "a", "CREATE TABLE changes (n int)");
  await ask(cluster, "a", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')");
  await insert(cluster, "a", 1, 10);
  await waitForCopies(cluster, ["cdc"]);
}

export async function expectUnreadChanges(cluster: DemoCluster): Promise<void> {
  const { primary } = await standing(cluster);
  await insert(cluster, primary, 11);
  assert.deepEqual(await consume(cluster, primary, "cdc"), numbers(1, 11));
}
