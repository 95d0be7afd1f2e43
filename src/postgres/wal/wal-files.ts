/** Lists pg_wal by file name: 8 hex digits each for the timeline, the high half of the LSN, and the segment. */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";

const segmentName = /^[0-9A-F]{24}$/;

/**
 * Returns the start of the oldest WAL segment on any timeline, or null if there is none. A standby that needs older WAL
 * cannot stream from this server.
 */
export async function oldestWalLsn(pgdata: string): Promise<Lsn | null> {
  const directory = join(pgdata, "pg_wal");
  const segments = (await readdir(directory)).filter((name) => segmentName.test(name));
  const oldest = segments.reduce<string | null>(
    (best, name) => (best === null || name.slice(8) < best.slice(8) ? name : best),
    null,
  );
  if (oldest === null) return null;
  // A segment file has its full size from the moment it gets its name.
  const { size } = await stat(join(directory, oldest)).catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return { size: 0 };
    throw error;
  });
  if (size === 0) return null;
  const high = Number.parseInt(oldest.slice(8, 16), 16);
  const low = Number.parseInt(oldest.slice(16), 16) * size;
  return `${high.toString(16).toUpperCase()}/${low.toString(16).toUpperCase()}`;
}
