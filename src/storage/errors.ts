import { describeError } from "../control/errors.js";

export type StorageErrorCode =
  /** The operating system refused a read, write, rename or sync. The storage instance is unusable afterwards. */
  | "STORAGE_IO"
  /** The stored bytes differ from what was written. No repair is attempted. */
  | "STORAGE_CORRUPT"
  /** Written by a version that this one does not know. */
  | "STORAGE_FORMAT"
  /** A required file is missing. */
  | "STORAGE_MISSING"
  /** The directory belongs to another node, server or cluster. */
  | "STORAGE_FOREIGN"
  /** The directory is in use by a live process, or holds state already. */
  | "STORAGE_IN_USE"
  /** The caller asked for something that would break the log. */
  | "STORAGE_MISUSE"
  | "STORAGE_CLOSED";

/** A storage error with its path and a hint. `code` is stable. */
export class StorageError extends Error {
  override readonly name = "StorageError";
  readonly code: StorageErrorCode;
  readonly path: string;
  readonly hint: string;

  constructor(code: StorageErrorCode, path: string, what: string, hint: string, cause?: unknown) {
    super(`${path}: ${what}. ${hint}`, cause === undefined ? undefined : { cause });
    this.code = code;
    this.path = path;
    this.hint = hint;
  }
}

/** Followed on every node, this would leave no cluster to join. */
export const newIdentityHint =
  "If the other nodes have a majority, move the whole state directory aside, and the node will join again as a new member.";

export const rejoinHint = `Do not edit or delete individual files. ${newIdentityHint}`;

export function corrupt(path: string, what: string): StorageError {
  return new StorageError("STORAGE_CORRUPT", path, what, rejoinHint);
}

export function misuse(path: string, what: string): StorageError {
  return new StorageError("STORAGE_MISUSE", path, what, "This is a programming error; nothing was written.");
}

export function ioError(path: string, doing: string, cause: unknown): StorageError {
  if (cause instanceof StorageError) return cause;
  const code = errorCode(cause);
  const text = describeError(cause);
  const hint = isFullDisk(cause)
    ? "Free space on this file system, then restart the node."
    : code === "EACCES" || code === "EPERM"
      ? "Make the state directory and its files owned by the server's operating system user."
      : code === "EEXIST" || code === "ENOTDIR"
        ? "The path is not a directory. Move the file elsewhere, or correct pg_replica.state_dir."
        : "Check the disk and its mount, then restart the node to reload its state from disk.";
  return new StorageError("STORAGE_IO", path, `${doing} failed: ${text}`, hint, cause);
}

/** @throws StorageError that names the operation and `path` if `work` fails */
export async function attempt<T>(path: string, doing: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw ioError(path, doing, error);
  }
}

export function isFullDisk(error: unknown): boolean {
  const code = errorCode(error instanceof StorageError ? error.cause : error);
  return code === "ENOSPC" || code === "EDQUOT";
}

export function errorCode(error: unknown): string | null {
  if (!(error instanceof Error) || !("code" in error)) return null;
  return typeof error.code === "string" ? error.code : null;
}
