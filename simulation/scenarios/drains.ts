import { poolerDigest } from "../world/cluster/pooler.js";
import type { Scenario } from "./script.js";

export const shortDrains: Scenario = {
  name: "short-drains",
  text: "A switchover with a short drain timeout either finds all transactions ended, or is canceled and resumes the pooler.",
  knobs: { drains: true },
  async run(script) {
    script.agent((await script.steady()).id).propose({ type: "poolerKey", digest: poolerDigest, valid: true });
    await script.sleep(script.leaseMs);
    // The transactions have random lengths.
    for (const seconds of [2, 2, 0.2, 0.2]) {
      script.agent((await script.steady()).id).command("failover", { planned: true, drain_timeout: seconds });
      await script.sleep(script.leaseMs);
    }
  },
};
