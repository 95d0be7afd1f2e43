import assert from "node:assert/strict";
import { test } from "node:test";
import { ScheduleRun } from "../../../simulation/schedule/schedule.js";
import type { AgentLayer } from "../../../simulation/stacks/agent-layer.js";
import { Process } from "../../../simulation/world/agent/process.js";
import { modelServer } from "../../../simulation/world/environment/local-server.js";
import { checkContract, token } from "./local-server-contract.js";

test("the modelled server meets the LocalServer contract", async (t) => {
  const faultsMs = 600_000;
  const clusterKnobs = { faultsMs, segmentRecords: 0, witnesses: 0 };
  const schedule = new ScheduleRun({ seed: 1, nodes: 2, stack: "agent", clusterKnobs, set: { initialVoters: 2 } });
  const { world } = schedule;
  const layer = world.layer as AgentLayer;
  // The test takes the place of the agents, and no fault is injected.
  t.mock.method(layer, "launch", () => undefined);
  world.faultsPausedUntilMs = faultsMs;
  const ended = schedule.runAgents(layer).then(({ violation }) => assert.fail(violation?.message));

  async function attach(id: number): Promise<Process> {
    const create = () => new Process(world, world.nodes[id]!, layer.cluster.servers[id]!, layer.knobs);
    const early = create();
    assert.ok(await early.until(() => early.host.reachable, faultsMs));
    return create();
  }

  async function check(): Promise<void> {
    const first = await attach(1);
    first.host.grantLease(token);
    first.host.extendLease(token, Number.POSITIVE_INFINITY);
    await checkContract({
      first: modelServer(layer.cluster, first, () => undefined),
      firstDsn: "host=n1",
      markerKey: "",
      startSecond: async () => modelServer(layer.cluster, await attach(2), () => undefined),
      killFirst: async () => first.host.killPostmaster(),
      async until(what, isMet) {
        while (!(await isMet())) assert.ok(world.nowMs < faultsMs, what);
      },
    });
  }
  await Promise.race([check(), ended]).finally(() => world.fail("the test has ended"));
});
