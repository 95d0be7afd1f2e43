import type { Scenario } from "./script.js";

export const interruptedReinit: Scenario = {
  name: "interrupted-reinit",
  text: "A reinit whose agent crashed before it could stop the server does not remove the data at a later start.",
  async run(script) {
    const [, standby] = await script.pair();
    await script.sleep(script.leaseMs);
    // The agent dies between writing the order and stopping the server.
    const { requestRejoin } = standby;
    standby.requestRejoin = (intent) => {
      standby.requestRejoin = requestRejoin;
      standby.requestRejoin(intent);
      script.crashAgent(standby.id);
    };
    script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
    await script.until("the order", () => standby.rejoin);
    const { life } = standby;
    await script.until("the order to be withdrawn", () => standby.rejoin === null);
    script.expect(standby.life === life, "the server to have kept running");
  },
};
