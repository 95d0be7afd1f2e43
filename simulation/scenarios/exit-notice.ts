import { currentHolder } from "../../src/control/state/queries.js";
import { tokensEqual } from "../../src/control/values/token.js";
import type { Scenario } from "./script.js";

export const exitBeforePromotion: Scenario = {
  name: "exit-before-promotion",
  text: "No exit is announced under a token that the chosen node can still use after a restart.",
  // With a pre_promote hook, the node takes the lease before it records its promotion. In quorum mode, it would give the token
  // up after a restart.
  knobs: { vetoChance: 1 },
  async run(script) {
    const first = await script.steady();
    await script.sleep(script.leaseMs);
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);
    const chosen = await script.until("another node to be chosen", () => {
      const holder = currentHolder(script.state);
      return holder !== first.id && holder;
    });
    const token = script.state.current;
    const { components } = script.agent(chosen).agent;
    await script.until("it to take the lease", () => tokensEqual(components?.lease.token ?? null, token));

    script.stallStorage(chosen, 1);
    script.host(chosen).killPostmaster();
    await script.until("its agent to notice the exit", () => components?.serverStatus.serverGone);
    // Its gossip is on the way, but the renunciation of the token is not on disk yet.
    await script.sleep(0.05);
    script.crashMachine(chosen);

    const second = await script.steady();
    script.expect(second.id === chosen && tokensEqual(second.lease.token, token), "it to open under the same token");
    await script.acknowledged();
  },
};
