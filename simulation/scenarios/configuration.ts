/** Changes of the cluster configuration that a node misses, or applies only in part. */
import type { AgentHost } from "../world/agent/host.js";
import { configFilesOf, unusableOn } from "../world/environment/configuration.js";
import type { Scenario, Script } from "./script.js";

const knobs = { changesConfig: true };

export const missedValidation: Scenario = {
  name: "missed-validation",
  text: "A node that was down during a change installs it only once its server accepts it.",
  knobs,
  async run(script) {
    const [primary, absent] = await script.pair();
    await script.sleep(script.leaseMs);
    script.crashMachine(absent.id, Number.POSITIVE_INFINITY);
    await script.sleep(2 * script.leaseMs);
    script.configure(primary.id, { "sim.library": unusableOn(absent.config.nodeId) });
    await inForce(script, primary, "sim.library");
    script.switchOn(absent.id);
    await script.sleep(script.leaseMs);
  },
};

export const crashBeforeReload: Scenario = {
  name: "crash-before-reload",
  text: "A restarted agent reloads the files that its predecessor wrote, and does not return to an older version.",
  knobs,
  async run(script) {
    const [primary, standby] = await script.pair();
    await script.sleep(script.leaseMs);
    script.configure(primary.id, { "sim.first": "on" });
    await inForce(script, standby, "sim.first");
    await script.sleep(script.leaseMs);
    script.configure(primary.id, { "sim.second": "on" });
    await script.beforeStep(standby.id, "write parameters");
    script.crashAgent(standby.id);
    script.cutAgents(standby.id);
    await script.sleep(script.leaseMs);
  },
};

async function inForce(script: Script, host: AgentHost, name: string): Promise<void> {
  await script.until(`${name} on node ${host.id}`, () => name in configFilesOf(host).inForce.parameters);
}
