import assert from "node:assert/strict";
import { test } from "node:test";
import { DeclaredSlots } from "../../../../src/agent/retention/declared-slots.js";
import type { LocalSlots } from "../../../../src/agent/retention/local-slots.js";
import { steadyCluster } from "../../control/fixtures.js";
import { current, promoted } from "../../control/standby-cluster/builders.js";
import { ScriptedNode } from "../failover/scripted-node.js";

const slots = { feed: { type: "logical", database: "app", plugin: "pgoutput" }, backup: { type: "physical" } } as const;

test("a promoted standby cluster records its declared logical slots as lost, and a new cluster does not", async () => {
  for (const [cluster, lost] of [
    [promoted(true), ["feed"]],
    [steadyCluster(), undefined],
  ] as const) {
    cluster.apply({ type: "configure", base: 0, document: { slots }, summary: "" });
    const node = new ScriptedNode(cluster, 1);
    await new DeclaredSlots({ context: node.context } as unknown as LocalSlots).recordLostInSwap(current(cluster));
    for (const command of node.submitted) cluster.apply(command);
    assert.deepEqual(cluster.state.slots?.lost, lost);
  }
});
