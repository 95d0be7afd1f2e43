import { tokensEqual } from "../../src/control/values/token.js";
import type { NodeId } from "../../src/raft/types.js";
import type { Rule } from "../engine/firewall.js";
import type { Scenario, Script } from "./script.js";

export const undialedLeader: Scenario = {
  name: "undialed-leader",
  text: "A Raft leader that nobody can dial completes a failover, to the node that can be reached.",
  async run(script) {
    const primary = await script.steady();
    const [hidden, open] = script.hosts.filter((host) => host !== primary).map(({ id }) => id) as [NodeId, NodeId];
    blockInbound(script, ["raft", "postgres"], hidden);
    await script.sleep(3 * script.leaseMs);
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    await script.sleep(script.leaseMs / 4);
    script.world.campaign(script.host(hidden).machine);
    const next = await script.until("a new primary", () => script.cluster.writable, 3 * script.leaseMs);
    script.expect(next.id === open, `node ${open} to take over`);
  },
};

export const strandedPrimary: Scenario = {
  name: "stranded-primary",
  text: "In quorum mode, the primary moves once if no standby can connect to it.",
  knobs: { quorum: true },
  async run(script) {
    const primary = await fullSet(script);
    blockInbound(script, ["postgres"], primary);
    await script.until("another primary", () => ![undefined, primary].includes(script.cluster.writable?.id), 30_000);
    await script.acknowledged();
    await expectNoFailover(script);
  },
};

export const noStreamingAnywhere: Scenario = {
  name: "no-streaming-anywhere",
  text: "In quorum mode, the primary stays if no standby could connect to another node either.",
  knobs: { quorum: true },
  async run(script) {
    await fullSet(script);
    for (const { id } of script.hosts) blockInbound(script, ["postgres"], id);
    await expectNoFailover(script);
  },
};

async function fullSet(script: Script): Promise<NodeId> {
  await script.until("all nodes to be in the set", () => script.state.durability.members.length === 3);
  return (await script.steady()).id;
}

function blockInbound({ world, state }: Script, rules: readonly Rule[], to: NodeId): void {
  for (const rule of rules) for (const { id } of state.members) if (id !== to) world.firewall.block(rule, id, to);
}

async function expectNoFailover(script: Script): Promise<void> {
  const token = script.state.current;
  await script.sleep(15 * script.leaseMs);
  script.expect(tokensEqual(script.state.current, token), "the primary to stay");
}
