/**
 * Reads WAL segments from another server. One statement streams all the pieces of a segment, so a distant server costs one round
 * trip for each segment.
 */
import { createHash } from "node:crypto";
import { existsSync, writeSync } from "node:fs";
import { open, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import pg from "pg";
import { realDisk } from "../../storage/disk.js";
import { withConnection } from "../client/connection.js";
import { segmentOf } from "../formats/wal-chain.js";
import { stallLimitOf } from "../os/stall-guard.js";
import type { Bytes } from "../server/tools.js";

/** The smallest segment size. It limits the memory on both sides, since a segment can have 1 GB. */
const pieceBytes = 1 << 20;
const pieceSql = `pg_read_binary_file('pg_wal/' || $1, start, least(${pieceBytes}, $3 - start), true)`;
const pieceLimitMs = 60_000;

/** The bytes of a segment from `from` up to `to`. */
interface Part {
  readonly name: string;
  readonly from: number;
  readonly to: number;
  readonly segmentBytes: number;
}

export interface WalWish {
  readonly dsn: string;
  readonly directory: string;
  /** The segments, in the order in which to fetch them. */
  readonly names: readonly string[];
  readonly segmentBytes: number;
  /** The last byte that is wanted. The source must have written it. */
  readonly endLsn: bigint;
  readonly onProgress: (progress: Bytes) => void;
  /** How many bytes of each segment earlier calls have provided. */
  readonly present?: Map<string, number>;
  readonly beforeSegment?: (name: string) => void;
  /** Called after each segment. True ends the transfer. */
  readonly isEnough?: (name: string) => Promise<boolean>;
}

/** Statements have no time limit, because the link may be slow. */
const connectionOptions = { application_name: "pg_replica prepare" };

/**
 * Fetches the segments that the directory lacks or has with other contents. The caller must sync them.
 * @returns null on success, or the name of a segment that is missing on both sides
 */
export function fetchWal(wish: WalWish): Promise<string | null> {
  const { segmentBytes, present = new Map<string, number>() } = wish;
  const size = BigInt(segmentBytes);
  const parts = wish.names.map((name) => {
    const to = Math.min(segmentBytes, Number(wish.endLsn + 1n - segmentOf(name, size) * size));
    return { name, from: Math.min(to, present.get(name) ?? 0), to, segmentBytes };
  });
  const totalBytes = parts.reduce((sum, { from, to }) => sum + to - from, 0);
  let doneBytes = 0;
  return withConnection(wish.dsn, connectionOptions, async (client) => {
    for (const part of parts) {
      const report = (position: number) => wish.onProgress({ doneBytes: doneBytes + position - part.from, totalBytes });
      if (part.from < part.to) {
        wish.beforeSegment?.(part.name);
        const path = join(wish.directory, part.name);
        const isWhole = part.to - part.from === segmentBytes;
        if (isWhole && existsSync(path) && (await matchesSource(client, path, part))) report(part.to);
        else if (!(await fetchPart(client, path, part, report))) return part.name;
        present.set(part.name, part.to);
      }
      doneBytes += part.to - part.from;
      if (await wish.isEnough?.(part.name)) break;
    }
    return null;
  });
}

/** Evaluates `expression` for each piece of the part, and limits the time between pieces. A missing file yields nulls. */
async function forEachPiece(client: pg.Client, part: Part, expression: string, take: (text: string | null) => void) {
  const sql = `SELECT ${expression} AS text FROM generate_series($2::bigint, $3::bigint - 1, ${pieceBytes}) AS start`;
  const query = client.query(new pg.Query<{ text: string | null }>(sql, [part.name, part.from, part.to]));
  const limitMs = stallLimitOf({ stallLimitMs: pieceLimitMs });
  let timer: NodeJS.Timeout | undefined;
  await new Promise((resolve, reject) => {
    const stall = () => reject(new Error(`received nothing of the WAL segment ${part.name} for ${limitMs / 1000} s`));
    if (limitMs > 0) timer = setTimeout(stall, limitMs);
    query.on("end", resolve).on("error", reject);
    query.on("row", ({ text }) => {
      try {
        take(text);
        timer?.refresh();
      } catch (error) {
        reject(error);
      }
    });
  }).finally(() => {
    clearTimeout(timer);
    query.removeAllListeners("row");
  });
}

function writeAt(file: number, position: number, bytes: Buffer): void {
  for (let done = 0; done < bytes.length;) done += writeSync(file, bytes, done, bytes.length - done, position + done);
}

/**
 * Writes a part of the source's segment to the same place in `path`. A part from the start replaces the file, and zeros fill its rest.
 * @returns false if the source lacks the segment
 */
async function fetchPart(client: pg.Client, path: string, part: Part, onProgress?: (position: number) => void) {
  // The old file may be a link to a segment that must stay unchanged.
  if (part.from === 0) await rm(path, { force: true });
  const file = await open(path, part.from === 0 ? "w" : "r+", 0o600);
  try {
    let position = part.from;
    // The default text encoding is hexadecimal, which would double the size.
    await forEachPiece(client, part, `encode(${pieceSql}, 'base64')`, (text) => {
      const piece = Buffer.from(text ?? "", "base64");
      writeAt(file.fd, position, piece);
      position += piece.length;
      onProgress?.(position);
    });
    if (position < part.to) return false;
    // A hole would be allocated only when WAL arrives, and a full disk would then stop the server.
    for (; part.from === 0 && position < part.segmentBytes; position += pieceBytes)
      writeAt(file.fd, position, Buffer.alloc(Math.min(pieceBytes, part.segmentBytes - position)));
    return true;
  } finally {
    await file.close();
  }
}

/** True if `path` is a whole segment that does not differ from the source's, which may be gone. This is much faster than a fetch. */
async function matchesSource(client: pg.Client, path: string, part: Part): Promise<boolean> {
  const theirs: Array<string | null> = [];
  const asked = forEachPiece(client, part, `encode(sha256(${pieceSql}), 'hex')`, (hash) => theirs.push(hash));
  const [own] = await Promise.all([hashPieces(path).catch(() => []), asked]);
  return own.length === theirs.length && own.every((hash, index) => hash === (theirs[index] ?? hash));
}

async function hashPieces(path: string): Promise<string[]> {
  const hashes: string[] = [];
  for await (const piece of (await open(path)).createReadStream({ highWaterMark: pieceBytes }))
    hashes.push(createHash("sha256").update(piece).digest("hex"));
  return hashes;
}

/** Fetches a whole segment, which gets its name only when it is durable. Returns false if the source lacks it. */
export async function fetchSegment(dsn: string, directory: string, name: string, segmentBytes: number) {
  const temporary = join(directory, `${name}.fetching`);
  const part = { name, from: 0, to: segmentBytes, segmentBytes };
  try {
    if (!(await withConnection(dsn, connectionOptions, (client) => fetchPart(client, temporary, part)))) return false;
    const file = await open(temporary);
    await file.sync().finally(() => file.close());
    await rename(temporary, join(directory, name));
    await realDisk.syncDirectory(directory);
    return true;
  } finally {
    await rm(temporary, { force: true });
  }
}
