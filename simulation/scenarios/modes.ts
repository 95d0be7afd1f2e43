/** The default durability mode, and what does not change a chosen one. */
import { singleCopy } from "../../src/control/view/copies.js";
import type { Scenario, Script } from "./script.js";

const knobs = { quorum: false };
const byDefault = { synchronous: "quorum", isModeSet: false } as const;
/** The library of 0.9.0 has another default, and does not say whether the setting is more than that. */
const oldDefault = { synchronous: "async", isModeSet: undefined } as const;

const neverChosen: Scenario = {
  name: "mode-never-chosen",
  text: "A cluster that never chose a mode enters quorum mode when no running server has the old default, and alerts until then.",
  knobs: { ...knobs, oldAgents: [1, 2, 3] },
  async run(script) {
    for (const host of script.hosts) Object.assign(host.config, oldDefault);
    const [primary, standby, last] = await script.trio();
    for (const host of [standby, primary]) await restartWithDefault(script, host.id);
    await script.sleep(30_000);
    script.expect(script.state.durability.mode === "async", "no change while a node says async");
    const view = script.cluster.processes[last.id]?.agent.view();
    script.expect(view !== undefined && singleCopy(view)?.isChosen === false, "an alert about the single copy");
    script.crashMachine(last.id, Number.POSITIVE_INFINITY);
    await script.settledSet(2);
    last.config = { ...last.config, ...byDefault };
    script.switchOn(last.id);
    await script.settledSet(3);
    await script.acknowledged();
  },
};

const chosen: Scenario = {
  name: "mode-chosen",
  text: "A cluster that chose asynchronous mode keeps it when no node has that setting any more.",
  knobs,
  async run(script) {
    await script.until("the choice to be recorded", () => script.state.durability.isChosen);
    for (const { id } of script.hosts) await restartWithDefault(script, id);
    await script.sleep(30_000);
    script.expect(script.state.durability.mode === "async", "asynchronous mode");
  },
};

const modeOfNewCluster: Scenario = {
  name: "mode-of-new-cluster",
  text: "A new cluster has quorum mode from its first entry.",
  nodes: 1,
  knobs: { quorum: true },
  async run(script) {
    await script.until("the first entry", () => script.state.clusterId !== "");
    script.expect(script.state.durability.mode === "quorum", "quorum mode");
    await script.acknowledged();
  },
};

export const modes: readonly Scenario[] = [modeOfNewCluster, neverChosen, chosen];

async function restartWithDefault(script: Script, id: number): Promise<void> {
  await script.steady();
  script.crashMachine(id, Number.POSITIVE_INFINITY);
  for (const host of script.hosts) if (host.id === id) host.config = { ...host.config, ...byDefault };
  await script.sleep(1000);
  script.switchOn(id);
  await script.until("the node to run again", () => script.hosts.every(({ alive }) => alive));
  await script.steady();
}
