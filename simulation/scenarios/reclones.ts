import type { AgentHost } from "../world/agent/host.js";
import { endSession, type LostWal } from "../world/postgres/replication.js";
import type { Scenario, Script } from "./script.js";

/** Disconnects both standbys of a steady primary, which cannot send its next record. */
async function loseWal(script: Script, how: LostWal["how"]): Promise<[AgentHost, AgentHost]> {
  const [primary, ...standbys] = await script.trio();
  await script.sleep(script.leaseMs);
  await script.until("equal standbys", () => standbys.every(({ written }) => written === primary.written));
  primary.lostWal = { upTo: primary.written + 1, how };
  for (const session of [...primary.downstreams.values()]) endSession(script.cluster, session);
  return standbys;
}

export const reclonesTakeTurns: Scenario = {
  name: "reclones-take-turns",
  text: "Two standbys that need WAL that the primary has removed are re-cloned one after the other.",
  knobs: { copyMeanMs: 4000 },
  async run(script) {
    const standbys = await loseWal(script, "removed");
    const areBack = () => {
      script.expect(
        standbys.some(({ rejoin }) => rejoin === null),
        "one standby to keep its data",
      );
      return standbys.every(({ upstream }) => upstream !== null);
    };
    await script.until("both standbys to stream", areBack, 180_000);
  },
};

export const damagedWalOnPrimary: Scenario = {
  name: "damaged-wal-on-primary",
  text: "Standbys that all receive damaged WAL keep their data, each until an operator asks for its re-clone.",
  async run(script) {
    const standbys = await loseWal(script, "damaged");
    for (const standby of standbys) {
      const { life } = standby;
      await script.sleep(120_000);
      script.expect(standby.life === life && standby.upstream === null, `node ${standby.id} to be left alone`);
      script.agent(standby.id).command("reinit", { node: standby.config.nodeId });
      await script.until("the standby to stream", () => standby.upstream);
    }
  },
};
