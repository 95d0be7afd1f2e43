/**
 * Fetches the WAL that a rewound node needs to reach consistency: from the last common checkpoint to the source's
 * position when pg_rewind finished. pg_rewind does not see the source's WAL (rewind-relay.ts). The server starts
 * without an upstream and rejects connections until it is consistent, so the WAL must be fetched first.
 */
import { createHash } from "node:crypto";
import { closeSync, existsSync, fsync, openSync, renameSync, rmSync, writeSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { realDisk } from "../../storage/disk.js";
import { oneRow } from "../client/connection.js";
import { chainSegments, type WalChain } from "../formats/wal-chain.js";
import { connected, readSourceSegment, type Source } from "./source.js";

const smallestSegmentBytes = 1 << 20;
/** Limits the memory that a comparison takes on both sides, since a segment can have 1 GB. */
const comparedBytes = 4 << 20;

export interface WalWish {
  readonly source: Source;
  /** pg_wal of the rewound directory. */
  readonly directory: string;
  readonly chain: Pick<WalChain, "startLsn" | "timeline" | "history" | "segmentBytes" | "sourceFiles">;
  /** The rewound node's point of consistency. */
  readonly toLsn: bigint;
}

/** Returns null on success, or the name of a segment that the source has removed. */
export async function fetchWal({ source, directory, chain, toLsn }: WalWish): Promise<string | null> {
  const size = BigInt(chain.segmentBytes);
  for (const { segment, names } of chainSegments({ ...chain, endLsn: toLsn })) {
    const left = toLsn - segment * size;
    // The segment is still empty.
    if (left <= 0n) break;
    const needed = Number(left < size ? left : size);
    const name = names.find((candidate) => chain.sourceFiles.has(candidate));
    if (name === undefined) {
      // Some versions of pg_rewind leave what was here before the fork.
      if (names.some((candidate) => existsSync(join(directory, candidate)))) continue;
      return names[0] ?? "";
    }
    // A segment that is missing or unreadable here is fetched. If the source has failed, the fetch reports that.
    if (await keepIfSame(source, directory, name, chain.segmentBytes).catch(() => false)) continue;
    if ((await fetchSegment(source, directory, name, chain.segmentBytes, needed)) < needed) return name;
  }
  return null;
}

/**
 * Returns true if the node has the same segment as the source, and makes it durable. A busy server has written most of the
 * WAL since the last common checkpoint itself, and comparing is much faster than fetching.
 */
async function keepIfSame(source: Source, directory: string, name: string, segmentBytes: number): Promise<boolean> {
  const file = await open(join(directory, name));
  try {
    if ((await file.stat()).size !== segmentBytes) return false;
    const piece = Buffer.alloc(Math.min(segmentBytes, comparedBytes));
    const ownHash = async (offset: number): Promise<string> => {
      const { bytesRead } = await file.read(piece, 0, piece.length, offset);
      return createHash("sha256").update(piece.subarray(0, bytesRead)).digest("hex");
    };
    const sql = "SELECT encode(sha256(pg_read_binary_file($1, $2, $3, true)), 'hex') AS hash";
    return await connected(source, async (client) => {
      for (let offset = 0; offset < segmentBytes; offset += piece.length) {
        const asked = oneRow<{ hash: string | null }>(client, sql, [`pg_wal/${name}`, offset, piece.length]);
        const [{ hash }, own] = await Promise.all([asked, ownHash(offset)]);
        if (hash !== own) return false;
      }
      await file.sync();
      return true;
    });
  } finally {
    await file.close();
  }
}

/**
 * The file gets its name only when it is complete and durable.
 * @param neededBytes the segment is fetched at least this far. The rest may be zeros, as in one that is being streamed.
 * @returns the number of bytes fetched, which is less than needed if the source lacks the file
 */
export async function fetchSegment(
  source: Pick<Source, "dsn" | "client">,
  directory: string,
  name: string,
  segmentBytes: number,
  neededBytes = segmentBytes,
): Promise<number> {
  const wanted = Math.min(segmentBytes, Math.ceil(neededBytes / smallestSegmentBytes) * smallestSegmentBytes);
  const temporary = join(directory, `${name}.fetching`);
  const file = openSync(temporary, "w", 0o600);
  let bytes: number;
  try {
    const write = (piece: Buffer) => {
      for (let at = 0; at < piece.length; ) at += writeSync(file, piece, at);
    };
    bytes = await readSourceSegment(source, name, wanted, write);
    // A hole would be allocated only when WAL arrives, and a full disk would then stop the server.
    for (let at = wanted; at < segmentBytes; at += smallestSegmentBytes) write(Buffer.alloc(smallestSegmentBytes));
    await promisify(fsync)(file);
  } catch (error) {
    rmSync(temporary);
    throw error;
  } finally {
    closeSync(file);
  }
  if (bytes === wanted) {
    renameSync(temporary, join(directory, name));
    await realDisk.syncDirectory(directory);
  } else {
    rmSync(temporary);
  }
  return bytes;
}
