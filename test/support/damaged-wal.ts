// The ways in which a disk can damage a WAL file.
import assert from "node:assert/strict";
import { closeSync, openSync, readFileSync, writeSync } from "node:fs";

export const pageBytes = 8192;

/** Writes more WAL than fits into `wal_buffers=64kB`, from which PostgreSQL 17 and later would send the sound bytes. */
export const fillWalBuffers = "SELECT pg_logical_emit_message(true, 'filler', repeat('f', 200000))";

/** Each takes a file's contents and an offset inside a record, and returns what to write where. */
export const damages = {
  "zeros from a page boundary": (_: Buffer, at: number) => ({
    offset: at - (at % pageBytes),
    bytes: Buffer.alloc(pageBytes),
  }),
  "zeros from the middle of a page": (_: Buffer, at: number) => ({
    offset: at,
    bytes: Buffer.alloc(pageBytes - (at % pageBytes)),
  }),
  "a flipped bit": (file: Buffer, at: number) => ({ offset: at, bytes: Buffer.of(file.readUInt8(at) ^ 1) }),
};

/**
 * Damages a file in place, and returns the repair.
 * @param where an offset, or a text in the file
 */
export function damageWal(path: string, where: string | number, kind: keyof typeof damages): () => void {
  const file = readFileSync(path);
  const at = typeof where === "number" ? where : file.indexOf(where);
  assert.ok(at >= 0, `${path} contains "${where}"`);
  const { offset, bytes } = damages[kind](file, at);
  const write = (data: Buffer) => {
    const fd = openSync(path, "r+");
    writeSync(fd, data, 0, data.length, offset);
    closeSync(fd);
  };
  write(bytes);
  return () => write(file.subarray(offset, offset + bytes.length));
}
