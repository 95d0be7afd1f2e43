/** Measures free space on the volume that holds pg_wal, which can be a symbolic link. */
import type { StatsFs } from "node:fs";
import { statfs } from "node:fs/promises";
import { join } from "node:path";
import { availableBytes } from "../../storage/free-space.js";

export async function walVolumeFreeBytes(pgdata: string): Promise<number> {
  return usableBytes(await statfs(join(pgdata, "pg_wal")));
}

/** With fewer free inodes than this, one more table or a restart could exhaust them. */
const leastFreeInodes = 100;

/**
 * Returns the space available to the server's user, excluding root's reserve. Free space is useless without inodes. A
 * file system that allocates inodes dynamically reports a total of 0.
 */
export function usableBytes(stats: Pick<StatsFs, "bavail" | "frsize" | "files" | "ffree">): number {
  return stats.files > 0 && stats.ffree < leastFreeInodes ? 0 : availableBytes(stats);
}
