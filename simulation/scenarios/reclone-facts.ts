/** Automatic re-clones whose evidence is stale, or was gathered before a restart. */

import type { AgentHost } from "../world/agent/host.js";
import { PlantedError } from "../world/agent/planted-error.js";
import { loseWal } from "./repairs.js";
import type { Scenario, Script } from "./script.js";

/** The checks count as failing for a minute after their last error. */
async function failChecks(script: Script, hosts: readonly AgentHost[], forMs: number): Promise<void> {
  for (let ms = 0; ms < forMs; ms += 1000) {
    for (const { id } of hosts)
      script.agent(id).agent.components?.optional.readiness.part.fail(new PlantedError("bug"));
    await script.sleep(1000);
  }
}

function expectWaiting(script: Script, standby: AgentHost, why: RegExp): void {
  const { members } = script.agent(standby.id).agent.view();
  const findings = members.find(({ id }) => id === standby.id)?.findings ?? [];
  script.expect(
    findings.some(({ check, problem }) => check === "reclone" && why.test(problem)),
    `node ${standby.id} to say why it keeps its data`,
  );
}

async function reinit(script: Script, standby: AgentHost): Promise<void> {
  script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
  await script.until("the standby to stream", () => standby.upstream);
}

function staleFacts(name: string, failing: "primary" | "standbys"): Scenario {
  return {
    name,
    text: `While the checks fail on the ${failing}, a standby is re-cloned only at an operator's request.`,
    knobs: { writeEveryMs: 1000 },
    async run(script) {
      const primary = await script.steady();
      const standbys = await loseWal(script, "removed");
      await failChecks(script, failing === "primary" ? [primary] : standbys, 40_000);
      script.expect(script.cluster.marks.rebuildStarted === 0, "no re-clone");
      for (const standby of standbys) expectWaiting(script, standby, /no current results of the checks/);
      await reinit(script, standbys[0]);
      await script.until("the other's re-clone once the checks work", () => standbys[1].upstream, 180_000);
    },
  };
}

export const staleFactsOfSource = staleFacts("stale-facts-of-source", "primary");

export const suspicionOutlivesAgent: Scenario = {
  name: "suspicion-outlives-agent",
  text: "A standby that shared damaged WAL with another keeps its data after a restart, although the other has been re-cloned.",
  knobs: { writeEveryMs: 1000 },
  async run(script) {
    const [first, second] = await loseWal(script, "damaged");
    await script.sleep(120_000);
    await reinit(script, first);
    const { rebuildStarted } = script.cluster.marks;
    script.crashAgent(second.id);
    await script.sleep(120_000);
    script.expect(script.cluster.marks.rebuildStarted === rebuildStarted, `node ${second.id} to keep its data`);
    expectWaiting(script, second, /WAL arrives damaged/);
    await reinit(script, second);
  },
};

export const recloneFacts: readonly Scenario[] = [
  staleFactsOfSource,
  staleFacts("stale-facts-of-standbys", "standbys"),
  suspicionOutlivesAgent,
];
