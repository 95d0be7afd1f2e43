/** Room on the volume that really holds pg_wal, which may be a symbolic link to another one. */
import type { StatsFs } from "node:fs";
import { statfs } from "node:fs/promises";
import { join } from "node:path";

export async function walVolumeFreeBytes(pgdata: string): Promise<number> {
  return usableBytes(await statfs(join(pgdata, "pg_wal")));
}

/** With fewer free inodes a table more, or a restart, may be what uses them up. */
const leastFreeInodes = 100;

/**
 * What the server's user may still use: a file system keeps a part of it for root, and without inodes nothing can be made in what is
 * free. One that has no fixed number of them says 0.
 */
export function usableBytes({ bavail, bsize, files, ffree }: Omit<StatsFs, "type" | "blocks" | "bfree">): number {
  return files > 0 && ffree < leastFreeInodes ? 0 : bavail * bsize;
}
