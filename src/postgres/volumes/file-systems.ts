/** What a file system's type says about its free space and about flushing it. */
import { existsSync, readdirSync, statfsSync, statSync } from "node:fs";
import { release } from "node:os";
import { join } from "node:path";

/** The magic numbers of statfs(2). */
const [ext4, xfs, tmpfs, btrfs] = [0xef53, 0x58465342, 0x01021994, 0x9123683e];

/** False for ZFS, Btrfs, network file systems and any other that may compress. */
export function storesFullSize(type: number): boolean {
  return [ext4, xfs, tmpfs].includes(type);
}

/**
 * Returns a path on each file system of a new data directory, which has no mount points inside. Returns null if
 * syncfs(2) is weaker there than an fsync of every file: it hid write errors before Linux 5.8, and it may not reach
 * the storage behind a network or FUSE file system.
 */
export function volumesForSyncfs(directory: string, kernel = release()): string[] | null {
  const [major = 0, minor = 0] = kernel.split(".").map((part) => Number.parseInt(part, 10));
  if (!(major > 5 || (major === 5 && minor >= 8))) return null;
  const links = join(directory, "pg_tblspc");
  const tablespaces = (existsSync(links) ? readdirSync(links) : []).map((oid) => join(links, oid));
  const paths = [directory, join(directory, "pg_wal"), ...tablespaces].filter((path) => existsSync(path));
  const volumes = [...new Map(paths.map((path) => [statSync(path).dev, path])).values()];
  const isLocal = (path: string) => [ext4, xfs, tmpfs, btrfs].includes(statfsSync(path).type);
  return volumes.length > 0 && volumes.every(isLocal) ? volumes : null;
}
