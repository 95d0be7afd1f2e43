import { storedBackups } from "../world/environment/backups.js";
import type { Scenario, Script } from "./script.js";

function runningBackup(script: Script): Promise<number> {
  return script.until("a backup to begin", () => {
    const job = script.state.backups?.job;
    return job?.kind !== "verify" && job?.id;
  });
}

function endOf(script: Script, id: number) {
  return script.until("that backup to end", () => script.state.backups?.ended.find((job) => job.id === id));
}

export const backupAfterFailover: Scenario = {
  name: "backup-after-failover",
  text: "The next primary takes a scheduled backup whose primary was lost.",
  knobs: { takesBackups: true },
  async run(script) {
    const first = await script.steady();
    const id = await runningBackup(script);
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);
    script.expect((await endOf(script, id)).failure === null, "the backup to succeed");
    script.expect(script.state.backups?.lastBackup?.node !== first.config.nodeId, "another node to have taken it");
  },
};

export const backupOutlivesAgent: Scenario = {
  name: "backup-outlives-agent",
  text: "A backup that ended just before its agent crashed is recorded, and not taken again.",
  knobs: { takesBackups: true },
  async run(script) {
    const { cluster } = script;
    const primary = await script.steady();
    const id = await runningBackup(script);
    const before = storedBackups(cluster).length;
    await script.until("pgBackRest to finish", () => storedBackups(cluster).length > before);
    script.crashAgent(primary.id);
    await endOf(script, id);
    script.expect(storedBackups(cluster).length === before + 1, "one backup in the repository");
  },
};
