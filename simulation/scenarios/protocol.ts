import { protocolOf, protocols } from "../../src/control/consensus/protocol.js";
import type { Scenario } from "./script.js";

export const rollingUpgrade: Scenario = {
  name: "rolling-upgrade",
  text: "The cluster fails over while its members speak two protocols, and moves to the newer one when the last has announced it.",
  knobs: { oldAgents: [1, 2, 3] },
  async run(script) {
    const upgrade = (id: number) => {
      const { knobs } = script.cluster;
      Object.assign(knobs, { oldAgents: knobs.oldAgents.filter((old) => old !== id) });
    };
    const expectOldProtocol = async (why: string) => {
      await script.sleep(10_000);
      script.expect(protocolOf(script.state) === protocols.oldest, `the old protocol to stay while ${why}`);
    };
    const [primary, ...standbys] = await script.trio();
    for (const { id } of standbys) {
      upgrade(id);
      script.crashAgent(id);
      await expectOldProtocol("the primary speaks no other");
    }
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    upgrade(primary.id);
    await script.successorOf(primary);
    await expectOldProtocol("a member is down");
    script.switchOn(primary.id);
    await script.until("every member to apply the new protocol", () =>
      script.hosts.every(({ id }) => script.cluster.processes[id]?.state.protocol === protocols.newest),
    );
    await script.acknowledged();
  },
};
