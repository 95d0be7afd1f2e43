/**
 * Reads whole files up to a size limit, so that a path that names a log, a dump or /dev/zero by mistake fails at once.
 * `npm run lint` rejects Node.js's unlimited functions elsewhere in src/.
 */
import { closeSync, fstatSync, openSync, readSync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";

const megabyte = 1024 * 1024;
/** Also in extension/config/config_files.c and docs/reference/files.md. */
export const maxFileBytes = 16 * megabyte;
/** For programs, the journal of a rewind, and the logs of the demo. */
export const maxLargeFileBytes = 256 * megabyte;
/** For the Raft log and its snapshot. Node.js cannot read more in one call. */
export const maxStateFileBytes = 2047 * megabyte;
const chunkBytes = 4096;

export class FileTooLargeError extends Error {
  override readonly name = "FileTooLargeError";
  readonly code = "EFBIG";

  constructor(path: string, limit: number) {
    super(`file "${path}" is larger than the limit of ${limit / megabyte} MB; check that it is the intended file`);
  }
}

type Opener = (path: string) => number;
let rootOpener: Opener | null = null;

/** Makes all reads open their file with `opener` for as long as this process is root. */
export function setRootOpener(opener: Opener): void {
  rootOpener = opener;
}

const activeRootOpener = () => (rootOpener !== null && process.geteuid?.() === 0 ? rootOpener : null);

export function readBytesSync(path: string, limit = maxFileBytes): Buffer {
  const fd = activeRootOpener()?.(path) ?? openSync(path, "r");
  try {
    const reading = fill(path, fstatSync(fd).size, limit);
    let step = reading.next();
    while (!step.done) step = reading.next(readSync(fd, step.value));
    return step.value;
  } finally {
    closeSync(fd);
  }
}

export async function readBytes(path: string, limit = maxFileBytes): Promise<Buffer> {
  if (activeRootOpener() !== null) return readBytesSync(path, limit);
  const handle = await open(path);
  try {
    return await readOpenFile(handle, path, (await handle.stat()).size, limit);
  } finally {
    await handle.close();
  }
}

export async function readOpenFile(
  handle: FileHandle,
  path: string,
  size: number,
  limit = maxFileBytes,
): Promise<Buffer> {
  const reading = fill(path, size, limit);
  let step = reading.next();
  while (!step.done) step = reading.next((await handle.read(step.value, 0, step.value.length, null)).bytesRead);
  return step.value;
}

export function readTextSync(path: string, encoding: BufferEncoding = "utf8"): string {
  return readBytesSync(path).toString(encoding);
}

export async function readText(path: string, encoding: BufferEncoding = "utf8"): Promise<string> {
  return (await readBytes(path)).toString(encoding);
}

/** For /proc and /sys, which never wait for a disk. Returns "" if the file cannot be read. */
export function readKernelFile(path: string): string {
  try {
    return readTextSync(path);
  } catch {
    return "";
  }
}

/** Reads standard input or another stream. `name` stands for it in the error. */
export async function readStream(stream: AsyncIterable<Buffer>, name: string, limit = maxFileBytes): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of stream) {
    length += chunk.length;
    if (length > limit) throw new FileTooLargeError(name, limit);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** Yields the space for each read, and takes the number of bytes read. Pipes, devices and /proc report a size of 0. */
function* fill(path: string, size: number, limit: number): Generator<Buffer, Buffer, number> {
  if (size > limit) throw new FileTooLargeError(path, limit);
  let buffer = Buffer.alloc(size === 0 ? chunkBytes : size + 1);
  let length = 0;
  for (;;) {
    if (length === buffer.length) buffer = Buffer.concat([buffer], Math.min(2 * length, limit + 1));
    const count = yield buffer.subarray(length);
    if (count === 0) return buffer.subarray(0, length);
    length += count;
    if (length > limit) throw new FileTooLargeError(path, limit);
    // There was room for one more byte, so this is the end.
    if (length === size) return buffer.subarray(0, length);
  }
}
