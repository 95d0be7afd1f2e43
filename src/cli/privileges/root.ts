/**
 * The ways in which root gives up its rights. The server's user can replace any file in its directories with a link, and can name
 * any path in its configuration, so root must not use those with more rights than that user has. For other users, nothing here
 * changes any rights.
 */
import { closeSync, openSync, readlinkSync } from "node:fs";
import { resolve } from "node:path";
import { type Account, groupsOf, ownerOf } from "./accounts.js";

/** Opens a path without opening its file, which could be a device. Node.js does not define it. */
const O_PATH = 0o10_000_000;
/** The kernel's files, and the descriptors that the caller has passed. */
const kernelPath = /^\/(proc\/|sys\/|dev\/(fd\/|stdin$))/;

export const isRoot = (): boolean => process.geteuid?.() === 0;

/** Gives up root permanently. */
export function become(account: Account): void {
  if (!isRoot()) return;
  process.setgroups?.(groupsOf(account));
  process.setgid?.(account.gid);
  process.setuid?.(account.uid);
  Object.assign(process.env, { HOME: account.home, USER: account.name, LOGNAME: account.name });
}

/** Gives up root permanently, unless the whole path is root's. */
export function becomeOwnerOf(path: string): void {
  const owner = isRoot() ? ownerOf(path) : null;
  if (owner !== null) become(owner);
}

/**
 * Runs `work` with the rights of the path's owner. These apply to the whole process, so nothing else may be under way. `work`
 * must start no program, which could become root again; see `spawnOptionsFor`.
 */
export async function asOwnerOf<T>(path: string, work: () => Promise<T> | T): Promise<T> {
  const restore = borrowRights(path);
  try {
    return await work();
  } finally {
    restore();
  }
}

/** The options with which a program runs as the path's owner. */
export function spawnOptionsFor(path: string): { uid?: number; gid?: number } {
  const owner = isRoot() ? ownerOf(path) : null;
  return owner === null ? {} : { uid: owner.uid, gid: owner.gid };
}

/**
 * Calls `use` with a name for the path. If the path passes through a link, `use` has only the rights of the path's owner.
 * Otherwise it stays root, so that a key that belongs to root can be read from an administrator's home directory.
 */
export function followSafely<T>(path: string, use: (name: string) => T): T {
  if (!isRoot() || kernelPath.test(resolve(path))) return use(path);
  const fd = openWithoutLinks(path);
  const restore = fd === null ? borrowRights(path) : () => closeSync(fd);
  try {
    // This name keeps referring to the same file, even if the path is replaced now.
    return use(fd === null ? path : `/proc/self/fd/${fd}`);
  } finally {
    restore();
  }
}

/** Returns null if the path passes through a link, or if that cannot be told. @throws if it does not exist */
function openWithoutLinks(path: string): number | null {
  const fd = openSync(path, O_PATH);
  try {
    if (readlinkSync(`/proc/self/fd/${fd}`) === resolve(path)) return fd;
  } catch {
    // /proc is not mounted.
  }
  closeSync(fd);
  return null;
}

/** Returns the function that makes this process root again. */
function borrowRights(path: string): () => void {
  const owner = isRoot() ? ownerOf(path) : null;
  if (owner === null) return () => undefined;
  const [gid = 0, groups = []] = [process.getegid?.(), process.getgroups?.()];
  process.setgroups?.(groupsOf(owner));
  process.setegid?.(owner.gid);
  process.seteuid?.(owner.uid);
  return () => {
    process.seteuid?.(0);
    process.setegid?.(gid);
    process.setgroups?.(groups);
  };
}
