/**
 * Finds the last commit in a primary's WAL files, without a running server. Only page and record headers are read
 * (xlog_internal.h, xlogrecord.h). Checksums are not verified, so a torn record can only make the result too high.
 */
import { open } from "node:fs/promises";
import { endianness } from "node:os";
import { join } from "node:path";
import { formatLsn, parseLsn } from "../../control/lsn.js";
import type { Lsn } from "../../control/types.js";
import { ServerError } from "../errors.js";
import { segmentName } from "../prepare/wal-chain.js";

export interface WalLayout {
  readonly walSegmentBytes: number;
  readonly walPageBytes: number;
  /** The start of the last checkpoint record. The WAL cannot end before it. */
  readonly checkpointLsn: Lsn;
}

/** A standby that lacks more than this almost certainly lacks a commit. */
export const longestScanBytes = 256 * 1024 * 1024;
const chunkBytes = 256 * 1024;
const recordHeaderBytes = 24;
const firstIsContinuation = 0x0001;
const xlogManager = 0;
const xlogSwitch = 0x40;
const transactionManager = 1;
const transactionOperationMask = 0x70;
/** XLOG_XACT_COMMIT, XLOG_XACT_PREPARE, XLOG_XACT_COMMIT_PREPARED and XLOG_XACT_ABORT_PREPARED. */
const durableOperations: ReadonlySet<number> = new Set([0x00, 0x10, 0x30, 0x40]);
const isLittleEndian = endianness() === "LE";

/**
 * Returns a position, at or after `from`, that no commit or prepared transaction on `timeline` ends after. It is the
 * end of the last one, as a standby reports it after replay. `from` need not be the start of a record.
 * @throws ServerError if the WAL at `from` is gone, or more than `longestScanBytes` follow
 */
export async function lastCommitEnd(pgdata: string, layout: WalLayout, timeline: number, from: Lsn): Promise<Lsn> {
  const pages = new Pages(join(pgdata, "pg_wal"), layout, timeline);
  const start = parseLsn(from);
  let last = start;
  let at = start - (start % pages.pageBytes);
  const first = await pages.read(at);
  if (first !== null && continuedBytes(first) > 0) {
    // The header of this record is on an earlier page, so it may be a commit.
    const tail = await pages.take(at, continuedBytes(first));
    at = tail?.end ?? at;
    if (tail === null) return ending(layout, at, last);
    if (at > last) last = at;
  }
  for (let record = await pages.record(at); record !== null; record = await pages.record(at)) {
    const { manager, info, end } = record;
    if (manager === transactionManager && durableOperations.has(info & transactionOperationMask) && end > last)
      last = end;
    const isSwitch = manager === xlogManager && (info & 0xf0) === xlogSwitch;
    at = isSwitch ? roundUp(end, pages.segmentBytes) : end;
    if (at - start > longestScanBytes) {
      throw new ServerError("SERVER_STATE", `more than ${longestScanBytes} bytes of WAL follow ${from}`);
    }
  }
  return ending(layout, at, last);
}

/** A segment that was removed or recycled looks like the end of the WAL. */
function ending({ checkpointLsn }: WalLayout, at: bigint, last: bigint): Lsn {
  if (at > parseLsn(checkpointLsn)) return formatLsn(last);
  const message = `could not read the WAL at ${formatLsn(at)}, which precedes the checkpoint at ${checkpointLsn}`;
  throw new ServerError("SERVER_STATE", message);
}

/** xlp_rem_len, if the page begins with the rest of a record. */
function continuedBytes(page: DataView): number {
  return page.getUint16(2, isLittleEndian) & firstIsContinuation ? page.getUint32(16, isLittleEndian) : 0;
}

function roundUp(value: bigint, unit: bigint): bigint {
  return ((value + unit - 1n) / unit) * unit;
}

class Pages {
  readonly pageBytes: bigint;
  readonly segmentBytes: bigint;
  readonly #directory: string;
  readonly #timeline: number;
  #chunk = { start: 0n, bytes: Buffer.alloc(0) };

  constructor(directory: string, { walPageBytes, walSegmentBytes }: WalLayout, timeline: number) {
    this.#directory = directory;
    this.#timeline = timeline;
    this.pageBytes = BigInt(walPageBytes);
    this.segmentBytes = BigInt(walSegmentBytes);
  }

  /** Returns the record at `at`, or null if there is no complete one. */
  async record(at: bigint): Promise<{ manager: number; info: number; end: bigint } | null> {
    const page = await this.read(at - (at % this.pageBytes));
    if (page === null) return null;
    // Records are aligned, so xl_tot_len is never split between pages.
    const length = page.getUint32(this.#offsetOf(at), isLittleEndian);
    const record = length < recordHeaderBytes ? null : await this.take(at, length);
    return record && { info: record.head[16] ?? 0, manager: record.head[17] ?? 0, end: record.end };
  }

  /** Returns the beginning and the aligned end of `length` bytes at `at`, or null if the WAL ends before they do. */
  async take(at: bigint, length: number): Promise<{ head: number[]; end: bigint } | null> {
    const head: number[] = [];
    for (let left = length, next = at; ; ) {
      const address = next - (next % this.pageBytes);
      const page = await this.read(address);
      if (page === null || (left < length && continuedBytes(page) !== left)) return null;
      const offset = this.#offsetOf(next);
      const count = Math.min(left, page.byteLength - offset);
      for (let i = 0; i < count && head.length < recordHeaderBytes; i++) head.push(page.getUint8(offset + i));
      left -= count;
      next = address + BigInt(offset + count);
      if (left === 0) return { head, end: roundUp(next, 8n) };
    }
  }

  /** Returns the page that starts at `address`, or null if it has not been written. */
  async read(address: bigint): Promise<DataView | null> {
    const size = Number(this.pageBytes);
    const isInChunk = () =>
      address >= this.#chunk.start && address - this.#chunk.start + this.pageBytes <= this.#chunk.bytes.length;
    if (!isInChunk()) this.#chunk = { start: address, bytes: await this.#readChunk(address) };
    if (!isInChunk()) return null;
    const { start, bytes } = this.#chunk;
    const page = new DataView(bytes.buffer, bytes.byteOffset + Number(address - start), size);
    // A recycled segment still has the pages of its previous use, with another xlp_pageaddr.
    return page.getBigUint64(8, isLittleEndian) === address ? page : null;
  }

  /** The offset in its page of the data at `at`, which follows the header if `at` is the start of the page. */
  #offsetOf(at: bigint): number {
    return Number(at % this.pageBytes) || (at % this.segmentBytes === 0n ? 40 : 24);
  }

  async #readChunk(address: bigint): Promise<Buffer<ArrayBuffer>> {
    const name = segmentName(this.#timeline, address / this.segmentBytes, this.segmentBytes);
    const file = await open(join(this.#directory, name), "r").catch((error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT") return null;
      throw error;
    });
    if (file === null) return Buffer.alloc(0);
    try {
      const bytes = Buffer.alloc(chunkBytes);
      const { bytesRead } = await file.read(bytes, 0, chunkBytes, Number(address % this.segmentBytes));
      return bytes.subarray(0, bytesRead);
    } finally {
      await file.close();
    }
  }
}
