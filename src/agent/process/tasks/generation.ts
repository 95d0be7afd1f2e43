/** The tasks behind `DataDirectory`. */
import { join } from "node:path";
import { switchBinaries } from "../../../postgres/generation/binaries.js";
import { removeRemains, type SwapOptions, swapData } from "../../../postgres/generation/swap.js";
import { cleanShutdownLsn, writeStartTicket } from "../../../postgres/server/primary-start.js";
import { holdFile } from "../../../postgres/start-orders.js";
import { removeFileDurably } from "../../../storage/durable-file.js";

export const generationTasks = {
  useBinaries: async ({ pgdata, major, known }: { pgdata: string; major: number; known: string[] }) =>
    switchBinaries(pgdata, major, known),
  swapData: (options: SwapOptions) => swapData(options),
  removeRemains,
  cleanShutdownLsn,
  async releaseHold({ pgdata, stateDir, asPrimary }: { pgdata: string; stateDir: string; asPrimary: boolean }) {
    if (asPrimary) await writeStartTicket(pgdata, stateDir);
    removeFileDurably(join(stateDir, holdFile));
  },
};
