/** An operator replaces a primary that is cut off, but still has most of its lease. */
import { forceFailover } from "../faults/cluster/operator.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

export const failoverAfterRenewal: Scenario = {
  name: "failover-after-renewal",
  text: "A leader waits out a renewal that it has just confirmed.",
  async run(script) {
    const [primary] = await replaceLivePrimary(script);
    await script.successorOf(primary);
  },
};

export const leaderChangeBeforeGrant: Scenario = {
  name: "leader-change-before-grant",
  text: "A leader that is elected between the choice and the grant waits out the old lease.",
  async run(script) {
    const [primary, leader, other] = await replaceLivePrimary(script);
    await script.until("the choice", () => script.state.promotions.at(-1)?.holder !== primary.id);
    script.world.transferLeadership(leader.machine, other.id);
    await script.successorOf(primary);
  },
};

async function replaceLivePrimary(script: Script): Promise<[primary: AgentHost, leader: AgentHost, other: AgentHost]> {
  const [primary, leader, other] = await script.trio();
  await script.lead(leader.id);
  await script.sleep(100);
  const { deadlineMs } = primary.lease;
  await script.until("a renewal", () => primary.lease.deadlineMs > deadlineMs);
  script.cutAgents(primary.id);
  forceFailover(script.agent(leader.id), null);
  return [primary, leader, other];
}
