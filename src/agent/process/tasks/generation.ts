/** The tasks behind `DataDirectory`. */
import { switchBinaries } from "../../../postgres/generation/binaries.js";
import { removeRemains, type SwapOptions, swapData } from "../../../postgres/generation/swap.js";

export const generationTasks = {
  useBinaries: async ({ pgdata, major, known }: { pgdata: string; major: number; known: string[] }) =>
    switchBinaries(pgdata, major, known),
  swapData: (options: SwapOptions) => swapData(options),
  removeRemains,
};
