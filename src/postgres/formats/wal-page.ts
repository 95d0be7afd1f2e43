/** The header of a WAL page (xlog_internal.h), and the arithmetic of positions that follows from it. */
import { isLittleEndian } from "./bytes.js";

/** The first page of a segment has the long header. */
export const longHeaderBytes = 40;
const shortHeaderBytes = 24;
/** The offsets of xlp_info, xlp_tli, xlp_pageaddr, xlp_rem_len and, in a long header, xlp_xlog_blcksz. */
const at = { info: 2, timeline: 4, address: 8, remaining: 16, pageBytes: 36 };
const flags = { firstIsContinuation: 0x0001, longHeader: 0x0002 };

export interface WalSizes {
  readonly walPageBytes: number;
  readonly walSegmentBytes: number;
}

/** The size of the header of the page that starts at `address`. */
export function pageHeaderBytes(address: bigint, segmentBytes: bigint): number {
  return address % segmentBytes === 0n ? longHeaderBytes : shortHeaderBytes;
}

/** A recycled segment still has the pages of its previous use, with their addresses. */
export function pageAddress(page: DataView): bigint {
  return page.getBigUint64(at.address, isLittleEndian);
}

export function pageTimeline(page: DataView): number {
  return page.getUint32(at.timeline, isLittleEndian);
}

/** @param first the first page of a segment */
export function pageSize(first: DataView): number {
  return first.getUint32(at.pageBytes, isLittleEndian);
}

/** How much is left of the record that the page continues, or 0 if it begins with a new one. */
export function continuedBytes(page: DataView): number {
  const isContinued = page.getUint16(at.info, isLittleEndian) & flags.firstIsContinuation;
  return isContinued ? page.getUint32(at.remaining, isLittleEndian) : 0;
}

/** @param model the first page of a segment, for the magic number, the system identifier and the sizes */
export function emptyPage(model: DataView, address: bigint, segmentBytes: bigint, timeline: number): Uint8Array {
  const page = new Uint8Array(model.byteLength);
  const headerBytes = pageHeaderBytes(address, segmentBytes);
  page.set(new Uint8Array(model.buffer, model.byteOffset, headerBytes));
  const header = new DataView(page.buffer);
  header.setUint16(at.info, headerBytes === longHeaderBytes ? flags.longHeader : 0, isLittleEndian);
  header.setUint32(at.timeline, timeline, isLittleEndian);
  header.setBigUint64(at.address, address, isLittleEndian);
  header.setUint32(at.remaining, 0, isLittleEndian);
  return page;
}

/** The part of a record that is in one page. */
export interface RecordPiece {
  /** Where the page starts. */
  readonly page: bigint;
  readonly start: bigint;
  readonly end: bigint;
  /** How many bytes of the record precede it. */
  readonly offset: number;
}

/** Lays out `bytes` of WAL from `start` on, around the page headers. */
export function* recordPieces(start: bigint, bytes: number, sizes: WalSizes): Generator<RecordPiece> {
  const [pageBytes, segmentBytes] = [BigInt(sizes.walPageBytes), BigInt(sizes.walSegmentBytes)];
  for (let offset = 0, page = start - (start % pageBytes); offset < bytes; page += pageBytes) {
    const from = page < start ? start : page + BigInt(pageHeaderBytes(page, segmentBytes));
    const count = Math.min(bytes - offset, Number(page + pageBytes - from));
    yield { page, start: from, end: from + BigInt(count), offset };
    offset += count;
  }
}

/** Returns the replay position after a record, which is aligned to 8 bytes. */
export function recordEnd(start: bigint, recordBytes: number, sizes: WalSizes): bigint {
  let end = start;
  for (const piece of recordPieces(start, recordBytes, sizes)) end = piece.end;
  return (end + 7n) & ~7n;
}

/** An insert position directly after a page header is not the end of any record: the last one ended before the header. */
export function endOfLastRecord(insertLsn: bigint, sizes: WalSizes): bigint {
  const page = insertLsn - (insertLsn % BigInt(sizes.walPageBytes));
  return Number(insertLsn - page) === pageHeaderBytes(page, BigInt(sizes.walSegmentBytes)) ? page : insertLsn;
}
