/** What a change of generation does to a simulated machine's files. */
import type { DataDirectory } from "../../../src/agent/environment.js";
import type { AgentProcess } from "../agent/agent-process.js";
import { toLsn } from "../postgres/wal.js";

/** Work on files, which ends with its agent. */
export function onFiles<T>(process: AgentProcess, ms: number, name: string, effect: () => T): Promise<T> {
  return process.step(process.host.outageMs("storageStall") + ms, name, () => {
    if (!process.isAlive) throw new Error("the agent has ended");
    return effect();
  });
}

export function modelDataDirectory(process: AgentProcess): DataDirectory {
  const { host, world } = process;
  const { staged } = host;
  const step = <T>(name: string, effect: () => T) =>
    onFiles(process, host.cluster.delay(world.knobs.syncMeanMs), name, effect);
  return {
    useBinaries: (major) =>
      step("switch the binaries", () => {
        if (staged.lacksBinaries && !world.healed) throw new Error(`PostgreSQL ${major} is not installed`);
      }),
    async swap(endLsn) {
      const { copy } = staged;
      if (staged.swap === "done") return true;
      if (copy === null || toLsn(copy.end) !== endLsn) return false;
      await step("begin the swap", () => {
        process.require(!host.alive && !host.orphans, "swap-under-server", "swaps the data of a running server");
        staged.swap = "begun";
      });
      await step("finish the swap", () => host.swapIn(copy));
      return true;
    },
    cleanUp: () =>
      step("remove the remains", () => {
        process.require(staged.isWhole, "mixed-generations", "deletes files that its data directory needs");
        Object.assign(staged, { copy: null, swap: null });
      }),
    cleanShutdownLsn: async () => (host.stoppedAsPrimary && host.shutdownAt !== null ? toLsn(host.shutdownAt) : null),
    findLostCheckpoint: () =>
      process.call(1, "read the checkpoint", () => (host.hasLostCheckpoint ? toLsn(host.redoAt) : null)),
  };
}
