/** Operating system accounts, and which of them controls what a path leads to. */
import { spawnSync } from "node:child_process";
import { lstatSync, readlinkSync, type Stats } from "node:fs";
import { join, resolve } from "node:path";

export const serverUser = "postgres";

export interface Account {
  readonly uid: number;
  readonly gid: number;
  readonly name: string;
  readonly home: string;
}

const nobody = 65_534;
/** Linux's limit. */
const maxLinks = 40;

/** @param user a name or a user ID */
export function findAccount(user: string | number): Account | null {
  const { stdout } = spawnSync("getent", ["passwd", String(user)], { encoding: "utf8", cwd: "/" });
  const [name = "", , uid, gid, , home] = (stdout ?? "").split(":");
  return home === undefined ? null : { uid: Number(uid), gid: Number(gid), name, home };
}

/** Includes the primary group. */
export function groupsOf({ name, gid }: Account): number[] {
  const { status, stdout } = spawnSync("id", ["-G", "--", name], { encoding: "utf8", cwd: "/" });
  return status === 0 ? stdout.trim().split(" ").map(Number) : [gid];
}

/**
 * Returns the user whose rights root takes in order to use a path, or null if the whole path is root's.
 *
 * That is the owner of the last part that is not root's, so a link from ~postgres/data to /etc still yields postgres. Whoever
 * makes a link chooses its target, and so comes before the target's owner, unless that is the server's user.
 */
export function ownerOf(path: string): Account | null {
  const parts = partsOf(path);
  const owned = parts.filter(({ uid }) => uid !== 0);
  const last = owned.at(-1);
  if (last === undefined) return null;
  const link = owned.find(({ isLink }) => isLink) ?? last;
  const { uid, gid } = link.uid === last.uid || last.uid === findAccount(serverUser)?.uid ? last : link;
  // A container may run as a user ID that has no name.
  return findAccount(uid) ?? { uid, gid: gid || nobody, name: String(uid), home: "/" };
}

interface PathPart {
  readonly uid: number;
  readonly gid: number;
  readonly isLink: boolean;
}

/** Lists the directories, links and file through which the kernel resolves a path, as far as they exist. */
function partsOf(path: string): PathPart[] {
  const parts: PathPart[] = [];
  const names = resolve(path).split("/");
  let directory = "/";
  for (let links = 0; names.length > 0 && links <= maxLinks;) {
    const entry = join(directory, names.shift() ?? "");
    const found = examine(entry);
    if (found === null) {
      // In a directory such as /tmp, anyone could create it in a moment.
      const isShared = ((examine(directory)?.stats.mode ?? 0) & 0o022) !== 0;
      if (isShared && parts.every(({ uid }) => uid === 0)) parts.push({ uid: nobody, gid: nobody, isLink: false });
      break;
    }
    const { stats, target } = found;
    parts.push({ uid: stats.uid, gid: stats.gid, isLink: target !== null });
    if (target === null) directory = entry;
    else {
      links++;
      names.unshift(...target.split("/"));
      if (target.startsWith("/")) directory = "/";
    }
  }
  return parts;
}

/** Returns null if the entry is missing or out of reach. Its actual use reports the cause. */
function examine(entry: string): { readonly stats: Stats; readonly target: string | null } | null {
  try {
    const stats = lstatSync(entry);
    return { stats, target: stats.isSymbolicLink() ? readlinkSync(entry) : null };
  } catch {
    return null;
  }
}
