/** Measures the agents' work in a cluster without optional features. simulation/costs.json has the accepted counts. */
import { Work } from "../engine/work.js";
import type { Scenario, Script } from "../scenarios/script.js";
import { simulate } from "../schedule/simulate.js";

export type Costs = Record<string, Work["counts"]>;

const seeds = [1, 2, 3, 4, 5];
/** Long enough for the work that follows a start or a failover to end. */
const settleMs = 20_000;
const never = Number.POSITIVE_INFINITY;

const periods: Record<string, (script: Script) => Promise<unknown>> = {
  "an idle minute": (script) => script.sleep(60_000),
  "a failover after a crash": async (script) => {
    const primary = await script.steady();
    const before = script.state.current?.index;
    script.world.repeat("write", 100, () => script.cluster.writable?.write());
    primary.killPostmaster();
    await script.until("a failover", () => script.state.current?.index !== before && primary.alive);
    await script.steady();
  },
};

/** Each count is the mean of several schedules, which differ only in their timing. */
export async function measureCosts(nodes: number): Promise<Costs> {
  const works = Object.entries(periods).map(([name, period]) => ({ name, period, work: new Work() }));
  const scenario: Scenario = {
    name: "costs",
    text: "",
    knobs: { writeEveryMs: never },
    async run(script) {
      await script.steady();
      await script.sleep(settleMs);
      for (const { period, work } of works) {
        script.world.work = work;
        await period(script);
      }
      script.world.work = null;
    },
  };
  for (const seed of seeds) {
    const { violation } = await simulate({ seed, nodes, scenario });
    if (violation !== null) throw violation;
  }
  const mean = ({ counts }: Work) =>
    Object.fromEntries(Object.entries(counts).map(([kind, sum]) => [kind, Math.round(sum / seeds.length)]));
  return Object.fromEntries(works.map(({ name, work }) => [`${name} on ${nodes} nodes`, mean(work) as Work["counts"]]));
}
