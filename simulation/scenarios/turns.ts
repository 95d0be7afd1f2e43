/** Standbys that replace their agents at the same time, on machines that take longer than a lease to start one. */
import type { AgentLayer } from "../stacks/agent-layer.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

export const turnsAfterReinit: Scenario = {
  name: "turns-after-reinit",
  text: "Two standbys that rejoin together do not cost the primary its lease.",
  async run(script) {
    const [primary] = await reinitBoth(script);
    await expectWritesUntilAllFollow(script, primary);
  },
};

export const turnOfLostNode: Scenario = {
  name: "turn-of-lost-node",
  text: "A standby that has rejoined starts although the standby before it never returns from its turn.",
  async run(script) {
    const [, ...standbys] = await reinitBoth(script);
    const first = await script.until("the first turn", () => standbys.find(({ machine }) => !machine.running));
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);
    const second = script.agent(standbys[first === standbys[0] ? 1 : 0].id);
    await script.until("the second agent to exit by itself", () => second.hasExited);
    await script.until("its server to start", () => second.host.alive);
  },
};

async function reinitBoth(script: Script): ReturnType<Script["trio"]> {
  const [primary, ...standbys] = await script.trio();
  await script.sleep(script.leaseMs);
  for (const { id, config } of standbys) script.agent(id).command("reinit", { node: config.nodeId });
  delayStandbyAgents(script, primary);
  await script.until("both orders", () => standbys.every(({ rejoin }) => rejoin !== null));
  return [primary, ...standbys];
}

export function delayStandbyAgents({ world, leaseMs }: Script, primary: AgentHost): void {
  const layer = world.layer as AgentLayer;
  const mayLaunch = layer.mayLaunch.bind(layer);
  const dueAtMs = new Map<string, number>();
  layer.mayLaunch = (node) => {
    if (node.id === primary.id) return mayLaunch(node);
    const launch = `${node.id}.${node.life}`;
    const atMs = dueAtMs.get(launch) ?? world.nowMs + 1.2 * leaseMs;
    dueAtMs.set(launch, atMs);
    return world.nowMs >= atMs && mayLaunch(node);
  };
}

export async function expectWritesUntilAllFollow(script: Script, primary: AgentHost): Promise<void> {
  const follows = (host: AgentHost) => host.rejoin === null && host.upstream !== null && host.machine.running;
  await script.until("every standby to follow", () => {
    script.expect(primary.mayWrite(), "the primary to keep its lease");
    return script.hosts.every((host) => host === primary || follows(host));
  });
}
