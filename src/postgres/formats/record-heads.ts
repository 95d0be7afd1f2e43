/** Reads the beginning of each record in a range of WAL that can span timelines. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { isLittleEndian } from "./bytes.js";
import { Pages } from "./record-scan.js";
import { chainSegments, type WalChain } from "./wal-chain.js";
import { continuedBytes, pageHeaderBytes, type WalSizes } from "./wal-page.js";
import { kindOf, recordHeaderBytes } from "./wal-record.js";

/** `startLsn` is the start or the end of a record. The last record read is the one that starts at or before `endLsn`. */
export type WalRange = Pick<WalChain, "startLsn" | "endLsn" | "timeline" | "history">;

/** Enough for the header and the first fields of a checkpoint. */
const headBytes = 72;

/**
 * Stops early where the WAL ends. Checksums are left to replay.
 * @param visit gets a view that the next record overwrites
 * @returns the position up to which the range was read
 */
export async function visitRecordHeads(
  pgdata: string,
  sizes: WalSizes,
  range: WalRange,
  visit: (head: DataView) => void,
): Promise<bigint> {
  const pages = new RangePages(pgdata, sizes, range);
  const { pageBytes, segmentBytes } = pages;
  const head = new Uint8Array(headBytes);
  const headView = new DataView(head.buffer);
  let [length, left] = [0, 0];
  let at = range.startLsn;
  while (at <= range.endLsn || left > 0) {
    const address = at - (at % pageBytes);
    const page = await pages.read(address);
    if (page === null) break;
    // After a crash, PostgreSQL writes new records over the missing rest of an unfinished one.
    if (at === address && continuedBytes(page) === 0) left = 0;
    const lastOffset = Number(range.endLsn - address);
    let offset = Number(at - address) || pageHeaderBytes(address, segmentBytes);
    at = address + pageBytes;
    while (offset < page.byteLength) {
      if (left === 0) {
        if (offset > lastOffset) return range.endLsn;
        left = length = page.getUint32(offset, isLittleEndian);
        if (length < recordHeaderBytes) return address + BigInt(offset);
      }
      const count = Math.min(left, page.byteLength - offset);
      const done = length - left;
      if (done < headBytes)
        head.set(new Uint8Array(page.buffer, page.byteOffset + offset, Math.min(count, headBytes - done)), done);
      left -= count;
      offset = (offset + count + 7) & ~7;
      if (left > 0) break;
      visit(headView);
      if (kindOf(headView) !== "switch") continue;
      at = address - (address % segmentBytes) + segmentBytes;
      break;
    }
  }
  return at;
}

/** Reads each segment from the newest timeline that has it, as recovery does. */
class RangePages extends Pages {
  readonly #paths = new Map<bigint, string>();

  constructor(pgdata: string, sizes: WalSizes, range: WalRange) {
    super(pgdata, sizes, range.timeline);
    for (const { segment, names } of chainSegments({ ...range, segmentBytes: sizes.walSegmentBytes })) {
      const path = names.map((name) => join(pgdata, "pg_wal", name)).find((one) => existsSync(one));
      if (path !== undefined) this.#paths.set(segment, path);
    }
  }

  override pathOf(position: bigint): string {
    return this.#paths.get(position / this.segmentBytes) ?? super.pathOf(position);
  }
}
