/**
 * All recursive removals go through this file. Removing a scratch directory takes the same call as removing a database, so each
 * caller states its `Ground`. Search for "asked", "replicated" and "limit" to find the calls that can cost a user's data.
 * `npm run lint` forbids recursive removals elsewhere, and those three grounds outside the
 * "Critical files" in docs/internals/architecture.md.
 *
 * Their memory does not grow with the number of files. No function here follows a symbolic link below its path. Only `emptyDirectoryExcept` fails if the path does not exist.
 */

import { type Dirent, existsSync, lstatSync, readdirSync, rmdirSync, rmSync, unlinkSync } from "node:fs";
import { lstat, rm, unlink } from "node:fs/promises";
import { join } from "node:path";
import { isMissing } from "./durable-file.js";
import { entriesSync, walk, walkSync } from "./walk.js";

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

/** How many files are removed at a time. More would leave the agent no thread for its Raft log. */
const concurrency = 4;

/**
 * Removes the files as it finds them, because Node.js would first list a whole directory, and then start a request for every
 * entry. Node.js removes what is left: the directories, and any file whose name is not valid UTF-8.
 */
export async function removeTree(path: string, _ground: Ground): Promise<void> {
  if ((await lstat(path).catch(unlessMissing))?.isDirectory()) {
    const below = walk(path);
    const removeFiles = async () => {
      for await (const found of below) if (!found.entry.isDirectory()) await unlink(found.path).catch(unlessMissing);
    };
    await Promise.all(Array.from({ length: concurrency }, removeFiles)).catch(unlessUnreadable);
  }
  await rm(path, { recursive: true, force: true });
}

/** @param maxRetries for a directory in which a process that has just been killed may still create files */
export function removeTreeSync(path: string, _ground: Ground, { maxRetries = 0 } = {}): void {
  try {
    if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory()) removeFilesSync(path);
  } catch (error) {
    unlessUnreadable(error);
  }
  rmSync(path, { recursive: true, force: true, maxRetries });
}

function removeFilesSync(directory: string): void {
  removeIfEmpty(directory);
  for (const found of walkSync(directory)) {
    try {
      if (found.entry.isDirectory()) removeIfEmpty(found.path);
      else unlinkSync(found.path);
    } catch (error) {
      unlessMissing(error);
    }
  }
}

/** `rmSync` fails on a directory that it may not read, such as root's lost+found, even if that is empty. */
function removeIfEmpty(directory: string): void {
  try {
    rmdirSync(directory);
  } catch {
    // `rmSync` tries again once the files are gone, and reports the error.
  }
}

/** Leaves an unreadable directory to Node.js, whose error names a path. `rm` can also remove the directory if it is empty. */
function unlessUnreadable(error: unknown): void {
  if ((error as NodeJS.ErrnoException).syscall !== "opendir") throw error;
}

function unlessMissing(error: unknown): undefined {
  if (!isMissing(error)) throw error;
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
  // Read the directory until it has no file to remove. Some network file systems skip entries while it shrinks.
  for (let hasRemoved = true; hasRemoved;) {
    hasRemoved = false;
    for (const entry of entriesSync(directory)) {
      const path = join(directory, entry.name);
      if (exceptions.keepsEntry(entry, path)) continue;
      if (entry.isFile()) unlinkSync(path);
      else removeTreeExcept(path, ground, exceptions);
      hasRemoved ||= entry.isFile();
    }
  }
}

/**
 * Returns a command with which root can remove directories of another user. Unlike Node.js, rm cannot be led elsewhere by a link
 * that their owner swaps in.
 */
export function removalCommand(paths: readonly string[], _ground: Ground): [program: string, ...args: string[]] {
  return ["rm", "-rf", "--one-file-system", "--", ...paths];
}
