import type { StatsFs } from "node:fs";

/**
 * Returns the free space of a file system, excluding root's reserve. Blocks are counted in units of `frsize`. `bsize` is only
 * the preferred size of a transfer, which is much larger on virtiofs, for example.
 */
export function availableBytes({ bavail, frsize }: Pick<StatsFs, "bavail" | "frsize">): number {
  return bavail * frsize;
}
