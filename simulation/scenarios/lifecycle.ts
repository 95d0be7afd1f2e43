/** A machine crashes before each step of a rejoin, twice in a row. The checks then compare its rows with the primary's. */
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const end = ["record move-in", "move in", "clean up", "record the outcome"];
const staging = ["record recover", "recover", "record move-out", "move out", "record ready", "record rewind"];
const twice = (steps: readonly string[]): string[] => steps.flatMap((step) => [step, step]);
const cloning = ["record rebuild", "rebuild", ...end];

/** Returns a former primary that has WAL which its successor lacks. */
async function diverge(script: Script): Promise<AgentHost> {
  await script.settledSet(3);
  const [primary, ...standbys] = await script.trio();
  script.cutReplication(primary.id);
  await script.until("WAL that no standby has", () => standbys.every(({ written }) => primary.flushed > written + 2));
  primary.writePages();
  script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
  script.reconnect();
  await script.successorOf(primary);
  script.switchOn(primary.id);
  return primary;
}

async function reinit(script: Script): Promise<AgentHost> {
  await script.settledSet(3);
  const [, standby] = await script.trio();
  await script.sleep(script.leaseMs);
  script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
  return standby;
}

function crashing(name: string, begin: (script: Script) => Promise<AgentHost>, before: readonly string[]): Scenario {
  return {
    name: `${name}-crashes`,
    text: "A rejoin whose machine crashes twice before each step ends with a standby that follows the primary.",
    knobs: { quorum: true },
    async run(script) {
      const host = await begin(script);
      for (const step of before) {
        await script.beforeStep(host.id, `rejoin: ${step}`);
        script.crashMachine(host.id);
      }
      await script.until("the node to follow the primary", () => host.rejoin === null && host.upstream !== null);
    },
  };
}

export const lifecycles: readonly Scenario[] = [
  crashing("rewind", diverge, twice([...staging, "apply", ...end])),
  // The model cannot repeat a rewind, so a crash during one turns the rest into a re-clone.
  crashing("rewind-then-re-clone", diverge, ["rewind", ...twice(cloning)]),
  crashing("re-clone", reinit, twice(cloning)),
];
