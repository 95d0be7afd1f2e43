import type { Scenario } from "./script.js";

export const interruptedReinit: Scenario = {
  name: "interrupted-reinit",
  text: "A reinit whose agent crashed before it could stop the server does not remove the data at a later start.",
  async run(script) {
    const [, standby] = await script.pair();
    await script.sleep(script.leaseMs);
    // The agent dies between writing the order and stopping the server.
    const { rejoinOrdered } = standby;
    standby.rejoinOrdered = (intent) => {
      standby.rejoinOrdered = rejoinOrdered;
      standby.rejoinOrdered(intent);
      script.crashAgent(standby.id);
    };
    script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
    await script.until("the order", () => standby.rejoin);
    const { life } = standby;
    await script.until("the order to be withdrawn", () => standby.rejoin === null);
    script.expect(standby.life === life, "the server to have kept running");
  },
};

const claimToStartMeanMs = 9999;

export const reinitDuringClaim: Scenario = {
  name: "reinit-during-claim",
  text: "A reinit that arrives while a former primary claims its restart permit is carried out before the server starts.",
  knobs: { claimToStartMeanMs },
  async run(script) {
    const { cluster } = script;
    // The claim must outlast the command with every seed.
    const delay = cluster.delay.bind(cluster);
    cluster.delay = (meanMs) => (meanMs === claimToStartMeanMs ? meanMs : delay(meanMs));
    const former = await script.steady();
    const node = former.config.nodeId;
    await script.sleep(script.leaseMs);
    former.offUntilMs = Number.POSITIVE_INFINITY;
    script.agent(former.id).command("restart", { node, inPlace: true, timeoutMs: 3 * script.leaseMs });
    await script.successorOf(former);
    // A few starts would skip `prepare`.
    const { chance } = cluster;
    cluster.chance = () => false;
    script.switchOn(former.id);
    await script.until("the claim", () => former.primaryStart.isClaiming);
    cluster.chance = chance;
    await script.sleep(claimToStartMeanMs / 2);
    script.agent(former.id).command("reinit", { node });
    await script.until("the order", () => former.rejoin);
    script.expect(former.primaryStart.isClaiming, "the order to arrive during the claim");
    await script.until("the rejoin to end", () => former.rejoin === null || former.alive);
    script.expect(former.rejoin === null, "the copy to precede the start");
  },
};
