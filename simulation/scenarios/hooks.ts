import { tokensEqual } from "../../src/control/values/token.js";
import type { Scenario } from "./script.js";

export const slowPrePromote: Scenario = {
  name: "slow-pre-promote",
  text: "The chosen node is not replaced while its pre_promote hook outlasts the open timeout.",
  knobs: { slowHookChance: 1 },
  async run(script) {
    const primary = await script.steady();
    script.cluster.faults.hookMs = () => 7 * script.leaseMs;
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    await script.until("a grant to another node", () => script.state.lastGranted?.holder !== primary.id);
    const token = script.state.current;
    const { lease } = await script.successorOf(primary);
    script.expect(tokensEqual(lease.token, token), "it to open under that token");
  },
};
