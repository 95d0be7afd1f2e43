import assert from "node:assert/strict";
import { test } from "node:test";
import { PoolerSweep, type PoolerSweepOptions } from "../../../../src/agent/api/pooler-sweep.js";
import { Poolers, type PoolersOptions } from "../../../../src/agent/api/poolers.js";
import { poolerRoleName } from "../../../../src/control/pooler-keys.js";
import { steadyCluster } from "../../control/fixtures.js";
import { nodeContext } from "../fakes.js";

test("only a serving primary that has caught up says that a key is revoked", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  const poll = (change: Partial<PoolersOptions>) =>
    new Poolers({
      ...nodeContext,
      selfId: 1,
      state: () => cluster.state,
      server: {},
      readBarrier: { caughtUp: true },
      lease: { token: cluster.first, live: true, open: true },
      driver: { status: () => ({ applied: 1 }) },
      reconciler: { leaving: false, serverGone: false, switchover: { progress: null } },
      ...change,
    }).poll({ digest: "unknown" });
  await assert.rejects(poll({}), { code: "revoked-key" });
  for (const change of [
    { selfId: 2 },
    { readBarrier: { caughtUp: false } },
    { lease: { token: cluster.first, live: false, open: true } },
  ])
    await assert.rejects(poll(change), { code: "not-authenticated" });
});

test("the primary disables the role of a revoked key after an error, even if it cannot be dropped", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  cluster.apply({ type: "poolerKey", digest: "kept", valid: true });
  const disabled: string[] = [];
  let nowMs = 0;
  const options: PoolerSweepOptions = {
    log: nodeContext.log,
    clock: { ...nodeContext.clock, now: () => nowMs },
    state: () => cluster.state,
    server: {
      poolerRoles: {
        list: async () => (nowMs === 0 ? Promise.reject(new Error("locked")) : ["kept", "gone"].map(poolerRoleName)),
        disable: async (name) => void disabled.push(name),
        drop: () => Promise.reject(new Error("objects depend on it")),
      },
    },
  };
  const sweep = new PoolerSweep(options);
  for (; nowMs < 10_000; nowMs += 1000) await sweep.poll();
  assert.deepEqual(disabled, [poolerRoleName("gone")]);
});

test("the primary also drops the roles that were created before force-quorum", async () => {
  const dropped: string[] = [];
  await new PoolerSweep({
    ...nodeContext,
    state: () => ({ ...steadyCluster(["a"]).state, superseded: ["former"] }),
    server: {
      poolerRoles: {
        list: async (clusterIds) => (clusterIds.includes("former") ? [poolerRoleName("gone")] : []),
        disable: async () => undefined,
        drop: async (name) => void dropped.push(name),
      },
    },
  }).poll();
  assert.deepEqual(dropped, [poolerRoleName("gone")]);
});
