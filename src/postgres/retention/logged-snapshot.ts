/** Reads a serialized snapshot back from the WAL record that `log-snapshot` in extension/wal/slot_copies.c wrote. */

import { createHash } from "node:crypto";
import { open } from "node:fs/promises";
import { join } from "node:path";
import type { LoggedSnapshot } from "../../control/state/retention.js";
import { parseLsn } from "../../control/values/lsn.js";
import { viewOf } from "../formats/bytes.js";
import { chainSegments } from "../formats/wal-chain.js";
import { longHeaderBytes, pageHeaderBytes, pageSize } from "../formats/wal-page.js";
import { longDataOffset } from "../formats/wal-record.js";
import { readHistory } from "../wal/timeline-history.js";
import type { WalPosition } from "./slot-access-types.js";

export function digestOf(snapshot: Buffer): string {
  return createHash("sha256").update(snapshot).digest("hex").slice(0, 16);
}

/** Returns the snapshot in hexadecimal, or null if this server's WAL does not contain it. */
export async function readLoggedSnapshot(
  pgdata: string,
  { timeline, segmentBytes }: WalPosition,
  { startLsn, endLsn, bytes, digest }: LoggedSnapshot,
): Promise<string | null> {
  const [start, end, size] = [parseLsn(startLsn), parseLsn(endLsn), BigInt(segmentBytes)];
  const chain = { startLsn: start, endLsn: end - 1n, timeline, segmentBytes, history: readHistory(pgdata, timeline) };
  const pieces: Buffer[] = [];
  try {
    for (const { segment, names } of chainSegments(chain)) {
      const from = Math.max(0, Number(start - segment * size));
      const to = Math.min(segmentBytes, Number(end - segment * size));
      pieces.push(...(await readWithoutHeaders(join(pgdata, "pg_wal", names[0] ?? ""), from, to, size)));
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
  const snapshot = Buffer.concat(pieces).subarray(longDataOffset, longDataOffset + bytes);
  return digestOf(snapshot) === digest ? snapshot.toString("hex") : null;
}

async function readWithoutHeaders(path: string, from: number, to: number, segmentBytes: bigint): Promise<Buffer[]> {
  const file = await open(path);
  try {
    const { buffer: header } = await file.read(Buffer.alloc(longHeaderBytes), 0, longHeaderBytes, 0);
    const { buffer } = await file.read(Buffer.alloc(to - from), 0, to - from, from);
    const pageBytes = pageSize(viewOf(header));
    const pieces: Buffer[] = [];
    for (let page = from - (from % pageBytes); page < to && pageBytes > longHeaderBytes; page += pageBytes) {
      const dataStart = page + pageHeaderBytes(BigInt(page), segmentBytes);
      pieces.push(buffer.subarray(Math.max(0, dataStart - from), page + pageBytes - from));
    }
    return pieces;
  } finally {
    await file.close();
  }
}
