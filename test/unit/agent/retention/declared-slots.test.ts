import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { DeclaredSlots } from "../../../../src/agent/retention/declared-slots.js";
import type { LocalSlots } from "../../../../src/agent/retention/local-slots.js";
import { forceQuorum } from "../../../../src/control/membership/force-quorum.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { SlotListing } from "../../../../src/postgres/retention/slot-access-types.js";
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

/** A primary whose server has no slots, and on which `create` decides what becomes of a new one. */
function primaryWith(create: () => Promise<void>) {
  const cluster = steadyCluster();
  cluster.apply({ type: "configure", base: 0, document: { slots: { feed: slots.feed } }, summary: "" });
  const { context } = new ScriptedNode(cluster, 1);
  const server = { slots: [] as object[], attempts: 0, hasMajority: true };
  const submit = async (command: CommandBody) =>
    server.hasMajority ? cluster.apply(command) : { ok: false, message: "no majority" };
  const access = {
    list: async () => server,
    create: () => {
      server.attempts++;
      return create();
    },
  };
  const local = { context: { ...context, submit }, access, hasRoom: async () => true } as unknown as LocalSlots;
  const startAgent = () => {
    const declared = new DeclaredSlots(local);
    return async () => {
      const findings = await declared.reconcile({ slots: [] } as unknown as SlotListing, current(cluster));
      await nextTurn();
      return findings.map(({ problem }) => problem).join();
    };
  };
  return { cluster, server, startAgent };
}

test("a successor does not create a declared logical slot again, although no position of it was recorded", async () => {
  const { server, startAgent } = primaryWith(async () => undefined);
  const round = startAgent();
  assert.deepEqual([await round(), await round()], ["", ""]);
  assert.match(await startAgent()(), /"feed" was lost/);
  assert.equal(server.attempts, 1);
});

test("a declared logical slot is not created before the Raft log knows of it", async () => {
  const { server, startAgent } = primaryWith(async () => undefined);
  server.hasMajority = false;
  await assert.rejects(startAgent()(), /no majority/);
  assert.equal(server.attempts, 0);
});

test("a declared slot that could not be created is tried again, also by a successor", async () => {
  const { server, startAgent } = primaryWith(() => Promise.reject(new Error('database "app" does not exist')));
  const round = startAgent();
  await round();
  for (const problem of [await round(), await round()]) assert.match(problem, /could not be created: database "app"/);
  assert.equal(await startAgent()(), "");
  assert.equal(server.attempts, 2);
});

test("an attempt that fails after it has created the slot is not forgotten", async () => {
  const { cluster, server, startAgent } = primaryWith(() => Promise.reject(new Error("connection lost")));
  const round = startAgent();
  await round();
  server.slots.push({ name: "feed" });
  await round();
  assert.deepEqual(cluster.state.slots?.lost, ["feed"]);
});

test("force-quorum counts a declared logical slot as lost, because the survivor may have missed its creation", () => {
  const { state } = primaryWith(async () => undefined).cluster;
  const forced = forceQuorum(state, { selfId: 2, incarnation: "i", clusterId: "new", index: 99, atMs: 0 });
  assert.deepEqual(forced.slots?.lost, ["feed"]);
});
