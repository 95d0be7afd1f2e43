/** The tasks behind `DataDirectory`. */
import { join } from "node:path";
import type { AgentConfig } from "../../../control/types.js";
import { removeRemains, type SwapOptions, swapData } from "../../../postgres/generation/swap.js";
import { cleanShutdownLsn, writeStartTicket } from "../../../postgres/server/primary-start.js";
import { holdFile } from "../../../postgres/types.js";
import { switchBinaries } from "../../../postgres/upgrade/binaries.js";
import { removeFileDurably } from "../../../storage/durable-file.js";

type Server = Pick<AgentConfig["server"], "pgdata" | "bindir">;

export const generationTasks = {
  useBinaries: async ({ pgdata, bindir, major }: Server & { major: number }) => switchBinaries(pgdata, major, [bindir]),
  swapData: (options: SwapOptions) => swapData(options),
  removeRemains,
  cleanShutdownLsn,
  async releaseHold({ pgdata, stateDir, asPrimary }: { pgdata: string; stateDir: string; asPrimary: boolean }) {
    if (asPrimary) await writeStartTicket(pgdata, stateDir);
    removeFileDurably(join(stateDir, holdFile));
  },
};
