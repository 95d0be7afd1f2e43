/**
 * The file `spare` reserves space for the agent to rewrite its log at startup and during compaction. Without it, two
 * standbys with full volumes would cost a three-node cluster its majority.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { type Disk, realDisk } from "./disk.js";

/** More than the size of a compacted log (see docs/internals/storage.md). */
const spareBytes = 1024 * 1024;

/** @returns true if the file existed. Problems with the directory are reported by the next write. */
export async function useSpare(dir: string, disk: Disk = realDisk): Promise<boolean> {
  const path = join(dir, "spare");
  const isThere = await disk.exists(path).catch(() => false);
  if (isThere) await disk.remove(path).catch(() => undefined);
  return isThere;
}

/** Reserves as much space as is available. @throws if that is less than the full size */
export async function keepSpare(dir: string, disk: Disk = realDisk): Promise<void> {
  const file = await disk.create(join(dir, "spare"), 0o600);
  try {
    // Avoid zeros, because some file systems allocate no space for them.
    await file.write(randomBytes(spareBytes), 0);
  } finally {
    await file.close();
  }
}
