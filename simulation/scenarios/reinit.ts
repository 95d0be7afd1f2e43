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

export const reinitBetweenStarts: Scenario = {
  name: "reinit-between-starts",
  text: "A reinit that arrives between the failed starts of a server is carried out before the next one.",
  async run(script) {
    const [, standby] = await script.pair();
    await script.sleep(script.leaseMs);
    standby.stop("immediate");
    standby.failedStarts = 3;
    await script.until("the vote after a failed start", () => standby.question?.duty === "start");
    await script.sleep(2 * script.leaseMs);
    script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
    await script.until("the order", () => standby.rejoin);
    script.expect(standby.question?.duty === "start", "the order to arrive between two starts");
    await script.until("the rejoin to end", () => standby.rejoin === null || standby.alive);
    script.expect(standby.rejoin === null, "the copy to precede the start");
  },
};
