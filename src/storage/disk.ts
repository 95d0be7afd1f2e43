/**
 * The disk operations on which durability depends. They are behind one interface, so that tests can fail or interrupt
 * each one and inspect what a power failure would leave. All durable writes go through here.
 */
import { access, chmod, type FileHandle, mkdir, open, rename, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { attempt, errorCode } from "./errors.js";
import { maxStateFileBytes, readBytes } from "./limited-read.js";

export interface DiskFile {
  /** Writes all of `bytes`. They are not durable until {@link DiskFile.sync}. */
  write(bytes: Uint8Array, position: number): Promise<void>;
  /** Resolves when the contents and size are durable. */
  sync(): Promise<void>;
  close(): Promise<void>;
}

export interface Disk {
  /** Durably creates the directory and its parents, with mode 0700. */
  makeDirectory(dir: string): Promise<void>;
  /** Null when there is no such file. */
  read(path: string): Promise<Buffer | null>;
  exists(path: string): Promise<boolean>;
  /** Creates a file, and fails if it exists. Its name is not durable until {@link Disk.syncDirectory}. */
  create(path: string, mode: number): Promise<DiskFile>;
  rename(from: string, to: string): Promise<void>;
  /** Nothing happens when there is no such file. */
  remove(path: string): Promise<void>;
  syncDirectory(dir: string): Promise<void>;
}

class RealFile implements DiskFile {
  readonly #handle: FileHandle;

  constructor(handle: FileHandle) {
    this.#handle = handle;
  }

  async write(bytes: Uint8Array, position: number): Promise<void> {
    let done = 0;
    while (done < bytes.length) {
      const { bytesWritten } = await this.#handle.write(bytes, done, bytes.length - done, position + done);
      done += bytesWritten;
    }
  }

  sync(): Promise<void> {
    return this.#handle.datasync();
  }

  close(): Promise<void> {
    return this.#handle.close();
  }
}

export const realDisk: Disk = {
  async makeDirectory(dir) {
    const first = await mkdir(dir, { recursive: true, mode: 0o700 });
    await chmod(dir, 0o700);
    if (first === undefined) return;
    // Sync every level from the new directory up to the first one that already existed.
    for (let at = dir; ; at = dirname(at)) {
      await syncRealDirectory(dirname(at));
      if (at === first || at === dirname(at)) return;
    }
  },
  async read(path) {
    return await absentIsNull(readBytes(path, maxStateFileBytes));
  },
  async exists(path) {
    return (await absentIsNull(access(path).then(() => true))) ?? false;
  },
  async create(path, mode) {
    const handle = await open(path, "wx", mode);
    // Set the mode explicitly, regardless of the umask.
    if ((mode & process.umask()) !== 0) await handle.chmod(mode);
    return new RealFile(handle);
  },
  rename,
  remove: (path) => rm(path, { force: true }),
  syncDirectory: syncRealDirectory,
};

export async function absentIsNull<T>(found: Promise<T>): Promise<T | null> {
  try {
    return await found;
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw error;
  }
}

async function syncRealDirectory(dir: string): Promise<void> {
  const handle = await open(dir, "r");
  try {
    await handle.sync();
  } finally {
    // The file was opened read-only, so closing it cannot lose data and need not be awaited.
    handle.close().catch(() => undefined);
  }
}

/** Returns the temporary path that {@link replaceFile} uses. A file left there by a crash is never read. */
export function temporaryPath(path: string): string {
  return join(dirname(path), `.${basename(path)}.tmp`);
}

/** Remove a file left by a crash only if one exists, because a promotion waits for every step here. */
async function createAnew(disk: Disk, path: string, mode: number): Promise<DiskFile> {
  try {
    return await disk.create(path, mode);
  } catch (error) {
    if (errorCode(error) !== "EEXIST") throw error;
    await disk.remove(path);
    return disk.create(path, mode);
  }
}

/**
 * Replaces `path` as a whole: after a crash it has the old or the new contents, and the new ones once this resolves
 * (temporary file, sync, rename, sync of the directory).
 *
 * @returns the open file.
 * @throws whatever the disk throws.
 */
export async function replaceFile(
  disk: Disk,
  path: string,
  parts: readonly Uint8Array[],
  mode: number,
): Promise<DiskFile> {
  const temporary = temporaryPath(path);
  const file = await createAnew(disk, temporary, mode);
  try {
    let position = 0;
    for (const part of parts) {
      if (part.length > 0) await file.write(part, position);
      position += part.length;
    }
    await file.sync();
    await disk.rename(temporary, path);
    await disk.syncDirectory(dirname(path));
    return file;
  } catch (error) {
    // Report the first error, but remove the partial file, which would waste space on a full disk.
    await file.close().catch(() => undefined);
    await disk.remove(temporary).catch(() => undefined);
    throw error;
  }
}

/**
 * {@link replaceFile} for a small file that is not kept open.
 *
 * @param mode permission bits, 0600 when left out.
 * @throws StorageError STORAGE_IO
 */
export async function writeFileAtomically(
  path: string,
  data: Uint8Array | string,
  mode = 0o600,
  disk: Disk = realDisk,
): Promise<void> {
  await attempt(path, "writing", async () => {
    const file = await replaceFile(disk, path, [typeof data === "string" ? Buffer.from(data) : data], mode);
    await file.close();
  });
}
