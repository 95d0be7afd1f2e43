/**
 * Fetches the WAL that a rewound node needs to reach consistency: from the last common checkpoint to the source's
 * position when pg_rewind finished. pg_rewind does not see the source's WAL (rewind-relay.ts). The server starts
 * without an upstream and rejects connections until it is consistent, so the WAL must be fetched first.
 */
import { closeSync, existsSync, fsync, openSync, renameSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { realDisk } from "../../storage/disk.js";
import { readSourceSegment, type Source } from "./source.js";
import { chainSegments, type WalChain } from "./wal-chain.js";

const smallestSegmentBytes = 1 << 20;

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
    if ((await fetchSegment(source, directory, name, chain.segmentBytes, needed)) < needed) return name;
  }
  return null;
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
