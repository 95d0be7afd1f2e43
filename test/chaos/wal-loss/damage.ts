// What a bad disk does to the WAL files of a node.
import { closeSync, fsyncSync, openSync, readdirSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DamageKind } from "./plan.js";

const pageBytes = 8192;

/** A place in the WAL files. */
export interface Offset {
  readonly segment: string;
  readonly bytes: number;
}

/**
 * Damages the WAL that follows `from`, durably. A removal takes the whole segment, and later segments get the same treatment
 * from their start. A hole begins with the segment of `end`, the last position that the node has flushed.
 */
export function damageWal(directory: string, how: DamageKind, from: Offset, end: Offset): void {
  if (how === "holed") {
    const zeros = Buffer.alloc(Math.max(pageBytes, end.bytes - (end.bytes % pageBytes)));
    writeFileSync(join(directory, end.segment), zeros, { flag: "r+", flush: true });
    return;
  }
  for (const name of readdirSync(directory).filter((one) => /^[0-9A-F]{24}$/.test(one) && one >= from.segment)) {
    const path = join(directory, name);
    if (how === "removed") {
      rmSync(path);
      continue;
    }
    const { size } = statSync(path);
    truncateSync(path, name === from.segment ? from.bytes : 0);
    if (how === "zeroed") truncateSync(path, size);
    flush(path);
  }
  flush(directory);
}

/** Writes a file or a directory to its disk, as the kernel may do at any time. */
export function flush(path: string): void {
  const descriptor = openSync(path, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}
