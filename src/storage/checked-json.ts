/** Small files that are readable but must not be edited: one line of JSON, and one line with its CRC. */

import { closeSync, constants, openSync, statSync, write } from "node:fs";
import { promisify } from "node:util";
import { describeError } from "../control/errors.js";
import { crc32c } from "./crc32c.js";
import { type Disk, realDisk, writeFileAtomically } from "./disk.js";
import { attempt, corrupt, errorCode, ioError } from "./errors.js";

/** "\ncrc32c 01234567\n" */
const trailerBytes = 17;

/** @param leastBytes the minimum length, reached by padding with spaces */
export function encodeCheckedJson(value: object, leastBytes = 0): Buffer {
  const text = JSON.stringify(value);
  const json = Buffer.from(text + " ".repeat(Math.max(0, leastBytes - trailerBytes - Buffer.byteLength(text))));
  return Buffer.concat([json, trailer(json)]);
}

/** Pure. @throws StorageError STORAGE_CORRUPT if any bit is wrong */
export function decodeCheckedJson(path: string, bytes: Buffer): unknown {
  const json = bytes.subarray(0, Math.max(0, bytes.length - trailerBytes));
  const found = bytes.subarray(json.length);
  if (!/^\ncrc32c [0-9a-f]{8}\n$/.test(found.toString("latin1"))) {
    throw corrupt(path, "the file is damaged or was not written by pg_replica");
  }
  if (!trailer(json).equals(found)) throw corrupt(path, "the checksum is wrong: the file was edited or damaged");
  try {
    return JSON.parse(json.toString("utf8"));
  } catch (error) {
    throw corrupt(path, `the contents are not JSON (${describeError(error)})`);
  }
}

function trailer(json: Buffer): Buffer {
  return Buffer.from(`\ncrc32c ${crc32c(json).toString(16).padStart(8, "0")}\n`);
}

/** @returns null when there is no such file. */
export async function readCheckedJson(path: string, disk: Disk = realDisk): Promise<unknown> {
  const bytes = await attempt(path, "reading", () => disk.read(path));
  return bytes === null ? null : decodeCheckedJson(path, bytes);
}

export async function writeCheckedJson(path: string, value: object, disk: Disk = realDisk): Promise<void> {
  await writeFileAtomically(path, encodeCheckedJson(value), 0o600, disk);
}

/** The unit that a disk writes atomically. PostgreSQL's pg_control relies on the same assumption. */
const sectorBytes = 512;

/**
 * Like `writeCheckedJson`, but overwrites a small file in place with a single durable write. This is faster during a
 * failover, when every extra step has to wait for a CPU.
 */
export async function overwriteCheckedJson(path: string, value: object): Promise<void> {
  const bytes = encodeCheckedJson(value, sectorBytes);
  const file = openSector(path);
  if (file === null || bytes.length !== sectorBytes) {
    if (file !== null) closeSync(file);
    await writeFileAtomically(path, bytes);
    return;
  }
  try {
    const { bytesWritten } = await promisify(write)(file, bytes, 0, sectorBytes, 0);
    if (bytesWritten !== sectorBytes) throw new Error(`only ${bytesWritten} of ${sectorBytes} bytes were written`);
  } catch (error) {
    throw ioError(path, "writing", error);
  } finally {
    closeSync(file);
  }
}

/**
 * Returns null if the file is missing or has another length. The file is small and cached, so this does not wait for
 * the disk.
 */
function openSector(path: string): number | null {
  try {
    if (statSync(path).size !== sectorBytes) return null;
    return openSync(path, constants.O_WRONLY | constants.O_DSYNC);
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw ioError(path, "opening", error);
  }
}
