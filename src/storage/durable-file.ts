/** Crash-safe file operations. After a crash, a file has either its old or its new content. */
import {
  closeSync,
  existsSync,
  fchmodSync,
  fchownSync,
  fstatSync,
  fsync,
  fsyncSync,
  lstatSync,
  openSync,
  realpathSync,
  renameSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join } from "node:path";
import { promisify } from "node:util";
import { realDisk } from "./disk.js";
import { errorCode } from "./errors.js";
import { readBytesSync } from "./limited-read.js";

/** Makes created, renamed and removed entries of a directory durable. */
export function fsyncDirectory(path: string): void {
  const fd = openSync(path, "r");
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/**
 * Replaces a file atomically. An existing file keeps its mode and owner, and a link to it stays a link. A new file belongs
 * to the owner of its directory even if root creates it.
 */
export function replaceFileDurably(path: string, content: string | Uint8Array, newMode = 0o600): void {
  for (const fd of replacement(path, content, (previous) => previous ?? newMode, "tmp")) fsyncSync(fd);
}

/** Takes away all permissions but `allowed`, before a secret is written to the file. The owner keeps its own. */
export function restrictFile(path: string, allowed: number): void {
  const file = statSync(path, { throwIfNoEntry: false });
  if (file === undefined || (file.mode & 0o077 & ~allowed) === 0) return;
  const restricted = { mode: file.mode & (allowed | 0o700), uid: file.uid, gid: file.gid };
  // Only the owner could use chmod, and that would not affect a reader that has the file open.
  for (const fd of replacement(path, readBytesSync(path), () => restricted, "tmp")) fsyncSync(fd);
}

/** Creates a copy with the mode and owner of the original. */
export function copyFileDurably(source: string, path: string): void {
  const original = statSync(source);
  for (const fd of replacement(path, readBytesSync(source), () => original, "tmp")) fsyncSync(fd);
}

/** Like `replaceFileDurably`, but the flushes do not block. @throws if the file exists and no longer contains `expected` */
export async function replaceFileAsync(
  path: string,
  content: Uint8Array,
  newMode: number,
  expected?: Uint8Array,
): Promise<void> {
  // The suffix differs because a blocking replacement of the same file can run during a flush.
  for (const fd of replacement(path, content, (previous) => previous ?? newMode, "new", expected))
    await promisify(fsync)(fd);
}

interface Permissions {
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/** Yields each descriptor that must be flushed before the next step. @param choose returns a mode, or the file to imitate */
function* replacement(
  path: string,
  content: string | Uint8Array,
  choose: (previous: Permissions | undefined) => number | Permissions,
  suffix: string,
  expected?: Uint8Array,
): Generator<number> {
  const target = existsSync(path) ? realpathSync(path) : path;
  const previous = statSync(target, { throwIfNoEntry: false });
  // What base backups leave out by its name must not reach them through its temporary file.
  const name = basename(target);
  const temporary = join(dirname(target), `${name.startsWith("pgsql_tmp") ? "" : "."}${name}.${suffix}`);
  removeFileSync(temporary);
  const file = openSync(temporary, "wx", 0o600);
  try {
    const model = choose(previous);
    // The mode comes last, so that it never applies to the wrong group.
    if (typeof model === "number") giveTo(statSync(dirname(target)), file);
    fchmodSync(file, typeof model === "number" ? model : adoptOwner(model, file));
    writeFileSync(file, content);
    yield file;
    if (previous !== undefined && expected !== undefined && !readBytesSync(target).equals(expected)) {
      throw new Error(`"${path}" was modified concurrently`);
    }
    renameSync(temporary, target);
  } finally {
    closeSync(file);
    removeFileSync(temporary);
  }
  const directory = openSync(dirname(target), "r");
  try {
    yield directory;
  } finally {
    closeSync(directory);
  }
}

/** Returns the mode to use. Only root can choose any group, and another group must not get the original one's rights. */
function adoptOwner(model: Permissions, fd: number): number {
  const { mode, gid } = model;
  giveTo(model, fd);
  try {
    if (fstatSync(fd).gid !== gid) fchownSync(fd, -1, gid);
    return mode & 0o777;
  } catch (error) {
    if (errorCode(error) !== "EPERM" && errorCode(error) !== "EINVAL") throw error;
    const common = mode & (mode >> 3) & 0o007;
    return (mode & 0o700) | (common << 3) | common;
  }
}

/** Durably creates an empty file with the same owner as its directory. */
export function markDurably(path: string): void {
  makeEmpty(path);
  fsyncDirectory(dirname(path));
}

/** The asynchronous variant. The file exists immediately, and is durable when this resolves. */
export async function markMeanwhile(path: string): Promise<void> {
  if (!existsSync(path)) makeEmpty(path);
  await realDisk.syncDirectory(dirname(path));
}

function makeEmpty(path: string): void {
  const fd = openSync(path, "w", 0o600);
  try {
    giveTo(statSync(dirname(path)), fd);
  } finally {
    closeSync(fd);
  }
}

function giveTo({ uid, gid }: { readonly uid: number; readonly gid: number }, fd: number): void {
  if (process.geteuid?.() === 0) fchownSync(fd, uid, gid);
}

/** Removes a file or a link if it exists. `rmSync` would report a read-only volume or a failing disk without an error code. */
export function removeFileSync(path: string): void {
  try {
    // On a read-only volume, unlink fails even if the file is missing.
    if (lstatSync(path, { throwIfNoEntry: false })) unlinkSync(path);
  } catch (error) {
    if (!isMissing(error)) throw error;
  }
}

/** Durably removes a file if it exists. */
export function removeFileDurably(path: string): void {
  removeFileSync(path);
  fsyncDirectory(dirname(path));
}

/** The content of a file, or null when it does not exist. */
export function readFileIfThere(path: string, limit?: number): string | null {
  try {
    return readBytesSync(path, limit).toString();
  } catch (error) {
    if (isMissing(error)) return null;
    throw error;
  }
}

/** ENOENT: the file or directory is not there. */
export function isMissing(error: unknown): boolean {
  return errorCode(error) === "ENOENT";
}
