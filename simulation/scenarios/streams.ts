import type { Scenario } from "./script.js";

export const streamsWaitForStandbys: Scenario = {
  name: "streams-wait-for-standbys",
  text: "No change leaves the cluster in the first seconds for which the standbys receive nothing.",
  knobs: { retention: true },
  async run(script) {
    const first = await script.steady();
    await script.sleep(3 * script.leaseMs);
    script.cutReplication(first.id);
    await script.sleep(4000);
    await script.acknowledged();
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);
    await script.until("a new primary", () => script.cluster.writable);
    script.expect(script.world.marks.get("streamSurvived") === 1, "the streams to be checked");
    script.reconnect();
  },
};
