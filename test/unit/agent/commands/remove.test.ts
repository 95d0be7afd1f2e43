import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandContext } from "../../../../src/agent/requests/context.js";
import { beginSet, type Cluster, quorumCluster, settleSet, steadyCluster } from "../../control/fixtures.js";
import { runCommand } from "./fake-context.js";

/** Submits to `cluster`. The clock advances only while the command sleeps, and `meanwhile` runs then. */
function contextOf(cluster: Cluster, change: Partial<CommandContext> = {}, meanwhile = () => {}): CommandContext {
  let nowMs = 0;
  const now = () => nowMs;
  const context: Partial<CommandContext> = {
    clock: {
      now,
      bootMs: now,
      wallMs: now,
      after(ms, run) {
        nowMs += ms;
        meanwhile();
        queueMicrotask(run);
        return () => undefined;
      },
    },
    state: () => cluster.state,
    submit: async (command) => cluster.try(command),
    voters: () => [1, 2, 3],
    isAlive: () => true,
    ...change,
  };
  return context as CommandContext;
}

test("the removal of a synchronous standby is reported once the set has changed", async () => {
  const cluster = quorumCluster();
  const context = contextOf(cluster, {}, () => {
    beginSet(cluster, [1, 2], 1);
    settleSet(cluster);
    cluster.apply({ type: "removeMember", id: 3 });
  });
  assert.equal(await runCommand(context, "remove", { node: "c" }), "node c was removed");
  assert.equal(cluster.state.members.length, 2);
});

test("a removal that still waits for the set after 10 s is reported as pending", async () => {
  const cluster = quorumCluster();
  const context = contextOf(cluster);
  assert.match(await runCommand(context, "remove", { node: "c" }), /^node c will be removed as soon as/);
  assert.equal(context.clock.now(), 10_000);
  assert.deepEqual(cluster.state.leaving, [3]);
});

test("the removal of a learner is not checked against the voters that are running", async () => {
  const remove = (voters: number[]) =>
    runCommand(contextOf(steadyCluster(), { voters: () => voters, isAlive: (id) => id !== 2 }), "remove", {
      node: "c",
    });
  await assert.rejects(remove([1, 2, 3]), { code: "no-majority" });
  assert.equal(await remove([1, 2]), "node c was removed");
});
