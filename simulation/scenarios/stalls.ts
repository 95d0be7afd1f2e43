import { tokensEqual } from "../../src/control/values/token.js";
import type { Scenario, Script } from "./script.js";

export const electionDuringStall: Scenario = {
  name: "election-during-stall",
  text: "A primary whose storage stalls keeps its lease while the other nodes elect a new Raft leader.",
  async run(script) {
    const primary = await stallLeader(script);
    const untilMs = script.world.nowMs + 3 * script.leaseMs;
    await script.until("the end of the stall", () => script.world.nowMs > untilMs || !primary.isLive());
    script.expect(primary.isLive(), "the lease to last");
    await script.acknowledged();
  },
};

export const electionDuringSharedStall: Scenario = {
  name: "election-during-shared-stall",
  text: "If no node can record a vote, the lease expires, and the same primary resumes when the storage does.",
  async run(script) {
    const primary = await stallLeader(script);
    const token = script.state.current;
    for (const { id } of script.hosts) script.stallStorage(id, 3 * script.leaseMs);
    script.crashAgent(script.world.leader()?.id ?? 0);
    await script.until("the lease to expire", () => !primary.isLive());
    await script.acknowledged();
    await script.sleep(2 * script.leaseMs);
    script.expect(tokensEqual(script.state.current, token) && primary.mayWrite(), "no failover");
  },
};

/** Stalls the primary's storage under a proposal, so that it gives up the Raft leadership. */
async function stallLeader(script: Script): ReturnType<Script["steady"]> {
  const primary = await script.steady();
  await script.until("the primary to lead", () => script.world.leader()?.id === primary.id);
  await script.sleep(script.leaseMs);
  script.stallStorage(primary.id, 4 * script.leaseMs);
  script.agent(primary.id).propose({ type: "notice", text: "A proposal meets the stall." });
  await script.until("another leader", () => ![undefined, primary.id].includes(script.world.leader()?.id));
  return primary;
}
