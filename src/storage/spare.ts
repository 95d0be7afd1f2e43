/**
 * The file `spare`: room for what an agent writes when it starts, first of all its log anew, and when it compacts that. Two standbys of
 * three whose volumes are full would else take the primary's majority along.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { type Disk, realDisk } from "./disk.js";

/** More than a log takes whose entries are compacted (docs/internals/storage.md, section 6). */
const spareBytes = 1024 * 1024;

/** @returns whether there was one. What is wrong with the directory is told by whatever is written next. */
export async function useSpare(dir: string, disk: Disk = realDisk): Promise<boolean> {
  const path = join(dir, "spare");
  const isThere = await disk.exists(path).catch(() => false);
  if (isThere) await disk.remove(path).catch(() => undefined);
  return isThere;
}

/** As much of it as there is room for. @throws when that is not all */
export async function keepSpare(dir: string, disk: Disk = realDisk): Promise<void> {
  const file = await disk.create(join(dir, "spare"), 0o600);
  try {
    // Not zeros, for which some file systems keep no room.
    await file.write(randomBytes(spareBytes), 0);
  } finally {
    await file.close();
  }
}
