import type { AgentHost } from "../world/agent/host.js";
import type { Stall } from "../world/conditions/agent-knobs.js";
import { endSession, type LostWal } from "../world/postgres/replication.js";
import type { Scenario, Script } from "./script.js";

/** Disconnects both standbys of a steady primary, which cannot send its next record. */
export async function loseWal(script: Script, how: LostWal["how"]): Promise<[AgentHost, AgentHost]> {
  const [primary, ...standbys] = await script.trio();
  await script.sleep(script.leaseMs);
  await script.until("equal standbys", () => standbys.every(({ written }) => written === primary.written));
  primary.lostWal = { upTo: primary.written + 1, how };
  for (const session of [...primary.downstreams.values()]) endSession(script.cluster, session);
  return standbys;
}

async function expectTurns(script: Script, standbys: readonly AgentHost[]): Promise<void> {
  const areBack = () => {
    script.expect(
      standbys.some(({ rejoin }) => rejoin === null),
      "one standby to keep its data",
    );
    return standbys.every(({ upstream }) => upstream !== null);
  };
  await script.until("both standbys to stream", areBack, 180_000);
}

const reclonesTakeTurns: Scenario = {
  name: "reclones-take-turns",
  text: "Two standbys that need WAL that the primary has removed are re-cloned one after the other.",
  knobs: { copyMeanMs: 4000 },
  async run(script) {
    await expectTurns(script, await loseWal(script, "removed"));
  },
};

const removedWalAndHangingArchive: Scenario = {
  name: "removed-wal-and-hanging-archive",
  text: "Standbys whose restore_command hangs give it a minute, and are then re-cloned one after the other.",
  knobs: { copyMeanMs: 4000, writeEveryMs: 1000 },
  async run(script) {
    const standbys = await loseWal(script, "removed");
    await script.until("the archive to be read", () => standbys.every(({ readsArchive }) => readsArchive));
    for (const standby of standbys) standby.beginStall("hangingArchive");
    await script.sleep(45_000);
    script.expect(
      standbys.every(({ stall }) => stall !== null),
      "both standbys to wait for the archive",
    );
    await expectTurns(script, standbys);
  },
};

function stalledStandbys(name: string, stall: Stall, remedy: "reconnect" | "restart"): Scenario {
  return {
    name,
    text: `Standbys that all stall (${stall}) ${remedy} and keep their data, twice in a row.`,
    knobs: { quorum: true, writeEveryMs: 1000 },
    async run(script) {
      await script.settledSet(3);
      for (let round = 0; round < 2; round++) {
        const [primary, ...standbys] = await script.trio();
        const lives = standbys.map(({ life }) => life);
        for (const standby of standbys) standby.beginStall(stall);
        await script.until("the repair", () => standbys.every((one) => one.stall === null && one.upstream !== null));
        await script.acknowledged();
        const { rewindStarted, rebuildStarted } = script.cluster.marks;
        script.expect(rewindStarted + rebuildStarted === 0 && primary.mayWrite(), "no rejoin and no failover");
        const isRestarted = standbys.some(({ life }, index) => life !== lives[index]);
        script.expect(isRestarted === (remedy === "restart"), `the standbys to ${remedy}`);
      }
    },
  };
}

function failoverInStall(name: string, stall: Stall): Scenario {
  return {
    name,
    text: `If the primary is lost while all standbys are stalled (${stall}), one of them succeeds it.`,
    knobs: { quorum: true },
    async run(script) {
      await script.settledSet(3);
      const [primary, ...standbys] = await script.trio();
      for (const standby of standbys) standby.beginStall(stall);
      await script.sleep(500);
      script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
      await script.successorOf(primary);
    },
  };
}

const lowerSettingsAfterRestart: Scenario = {
  name: "lower-settings-after-restart",
  text: "Standbys restart for their primary's higher settings, although it cannot open until one of them streams.",
  knobs: { quorum: true },
  async run(script) {
    await script.settledSet(3);
    const [primary, ...standbys] = await script.trio();
    const { life } = primary;
    script.agent(primary.id).command("restart", { node: primary.config.nodeId, inPlace: true, timeoutMs: 60_000 });
    await script.until("the primary to stop", () => primary.life !== life);
    for (const standby of standbys) standby.beginStall("lowerSettings");
    await script.until("the repair", () => standbys.every((one) => one.stall === null && one.upstream !== null));
    await script.acknowledged();
  },
};

const damagedWalOnPrimary: Scenario = {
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

export const repairs: readonly Scenario[] = [
  stalledStandbys("silent-receivers", "silentReceiver", "reconnect"),
  stalledStandbys("hanging-archives", "hangingArchive", "restart"),
  stalledStandbys("lower-settings", "lowerSettings", "restart"),
  lowerSettingsAfterRestart,
  failoverInStall("failover-with-hanging-archives", "hangingArchive"),
  failoverInStall("failover-with-lower-settings", "lowerSettings"),
  failoverInStall("failover-with-paused-replay", "pausedReplay"),
  reclonesTakeTurns,
  removedWalAndHangingArchive,
  damagedWalOnPrimary,
];
