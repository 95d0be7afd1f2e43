/**
 * All recursive removals go through this file. Removing a scratch directory takes the same call as removing a database, so each
 * caller states its `Ground`. Search for "asked", "replicated" and "limit" to find the calls that can cost a user's data.
 * `npm run lint` forbids recursive removals elsewhere, and those three grounds outside the
 * "Critical files" in docs/internals/architecture.md.
 *
 * No function here follows a symbolic link below its path. Only `emptyDirectoryExcept` fails if the path does not exist.
 */

import { type Dirent, existsSync, lstatSync, readdirSync, rmdirSync, rmSync, unlinkSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";

/** Why files may be deleted (docs/internals/deletions.md). It is for the reader and for lint, and does not change the removal. */
export type Ground =
  /** A command has named the loss, and the operator has confirmed it. */
  | "asked"
  /** The files are a member's copy of the database, and the primary is reachable and can supply them again. */
  | "replicated"
  /** A documented limit was reached. */
  | "limit"
  /** pg_replica created the files, in a place that was empty or that has a name of its own. */
  | "own";

export function removeTree(path: string, _ground: Ground): Promise<void> {
  return rm(path, { recursive: true, force: true });
}

/** @param maxRetries for a directory in which a process that has just been killed may still create files */
export function removeTreeSync(path: string, _ground: Ground, { maxRetries = 0 } = {}): void {
  rmSync(path, { recursive: true, force: true, maxRetries });
}

/** Like `removeTreeSync`, but faster in Node.js 20, whose `rmSync` looks at every file before it removes it. */
export function removeLargeTreeSync(path: string, ground: Ground): void {
  if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() === true) {
    for (const entry of readdirSync(path, { withFileTypes: true })) {
      // A name that is not valid UTF-8 is left to `rmSync`.
      if (entry.name.includes("\ufffd")) continue;
      if (entry.isDirectory()) removeLargeTreeSync(`${path}/${entry.name}`, ground);
      else unlinkSync(`${path}/${entry.name}`);
    }
  }
  removeTreeSync(path, ground);
}

/** Removes the contents of a directory. If `path` itself is a link, that empties its target. */
export function emptyDirectory(path: string, ground: Ground): void {
  if (!existsSync(path)) return;
  for (const name of readdirSync(path)) removeTreeSync(join(path, name), ground);
}

export interface Exceptions {
  /** True for an entry that stays, with everything below it. */
  keepsEntry(entry: Dirent, path: string): boolean;
  /** True for a directory that is emptied but stays. */
  keepsDirectory(path: string): boolean;
}

/** Removes a tree, except for the given entries and the directories that hold them. */
export function removeTreeExcept(path: string, ground: Ground, exceptions: Exceptions): void {
  const stat = lstatSync(path, { throwIfNoEntry: false });
  if (stat === undefined) return;
  if (!stat.isDirectory()) {
    unlinkSync(path);
    return;
  }
  emptyDirectoryExcept(path, ground, exceptions);
  if (readdirSync(path).length === 0 && !exceptions.keepsDirectory(path)) rmdirSync(path);
}

/** Like `removeTreeExcept`, but keeps the directory itself, which must exist. */
export function emptyDirectoryExcept(directory: string, ground: Ground, exceptions: Exceptions): void {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (exceptions.keepsEntry(entry, path)) continue;
    if (entry.isFile()) unlinkSync(path);
    else removeTreeExcept(path, ground, exceptions);
  }
}

/**
 * Returns a command with which root can remove directories of another user. Unlike Node.js, rm cannot be led elsewhere by a link
 * that their owner swaps in.
 */
export function removalCommand(paths: readonly string[], _ground: Ground): [program: string, ...args: string[]] {
  return ["rm", "-rf", "--one-file-system", "--", ...paths];
}
