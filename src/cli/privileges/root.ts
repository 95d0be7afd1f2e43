/**
 * The ways in which root gives up its rights. The server's user can replace any file in its directories with a link, and can name
 * any path in its configuration, so root must not use those with more rights than that user has. For other users, nothing here
 * changes any rights.
 */
import { closeSync, openSync, readlinkSync } from "node:fs";
import { resolve } from "node:path";
import { type Account, groupsOf, ownerOf } from "./accounts.js";
import { type Access, canSetUser, requireAccess, restartAs, runnerFor } from "./without-setuid.js";

/** Opens a path without opening its file, which could be a device. Node.js does not define it. */
const O_PATH = 0o10_000_000;
/** The kernel's files, and the descriptors that the caller has passed. */
const kernelPath = /^\/(proc\/|sys\/|dev\/(fd\/|stdin$))/;

/** The account to whose files `asOwnerOf` limits root, if Node.js cannot take its rights. */
let limitingAccount: Account | null = null;

export const isRoot = (): boolean => process.geteuid?.() === 0;

/** Gives up root permanently. The command may have to start again, so it must have done nothing that it cannot repeat. */
export async function become(account: Account): Promise<void> {
  if (!isRoot()) return;
  if (!canSetUser()) await restartAs(account);
  process.setgroups?.(groupsOf(account));
  process.setgid?.(account.gid);
  process.setuid?.(account.uid);
  Object.assign(process.env, { HOME: account.home, USER: account.name, LOGNAME: account.name });
}

/** The words to put before a command of our own that calls `become` at once. They keep it from starting again as another process. */
export function prefixToBecome(account: () => Account): string[] {
  return isRoot() && !canSetUser() ? runnerFor(account()) : [];
}

/** Gives up root permanently, unless the whole path is root's. */
export async function becomeOwnerOf(path: string): Promise<void> {
  const owner = isRoot() ? ownerOf(path) : null;
  if (owner !== null) await become(owner);
}

/**
 * Runs `work` with the rights of the path's owner. These apply to the whole process, so nothing else may be under way. `work`
 * must start no program, which could become root again; see `spawnOptionsFor`. It must only read, and may return only
 * what it has read through `followSafely` or storage/limited-read.ts. Nothing else is limited where Node.js cannot change its user.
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
export function followSafely<T>(path: string, access: Access, use: (name: string) => T): T {
  if (!isRoot()) return use(path);
  if (limitingAccount !== null) return useIfAllowed(limitingAccount, path, access, use);
  if (kernelPath.test(resolve(path))) return use(path);
  const fd = openWithoutLinks(path);
  if (fd === null && !canSetUser()) return useIfAllowed(ownerOf(path), path, access, use);
  const restore = fd === null ? borrowRights(path) : () => closeSync(fd);
  try {
    // This name keeps referring to the same file, even if the path is replaced now.
    return use(fd === null ? path : `/proc/self/fd/${fd}`);
  } finally {
    restore();
  }
}

/** Calls `use` as root, but only for a file that the account could use itself. */
function useIfAllowed<T>(account: Account | null, path: string, access: Access, use: (name: string) => T): T {
  if (account === null) return use(path);
  const fd = openSync(path, O_PATH);
  try {
    requireAccess(account, path, fd, access);
    return use(`/proc/self/fd/${fd}`);
  } finally {
    closeSync(fd);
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
  if (!canSetUser()) {
    limitingAccount = owner;
    return () => {
      limitingAccount = null;
    };
  }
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
