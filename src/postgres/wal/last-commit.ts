/**
 * Finds the last commit in a primary's WAL files, without a running server. Only page and record headers are read
 * (xlog_internal.h, xlogrecord.h). Checksums are not verified, so a torn record can only make the result too high.
 */
import { open } from "node:fs/promises";
import { endianness } from "node:os";
import { join } from "node:path";
import type { Lsn } from "../../control/types.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { absentIsNull } from "../../storage/disk.js";
import { ServerError } from "../errors.js";
import { segmentName } from "../prepare/wal-chain.js";
import { type ControlFileDetails, pollControlFile } from "../server/control-file.js";

/** A standby that lacks more than this almost certainly lacks a commit. */
const longestScanBytes = 256 * 1024 * 1024;
const chunkBytes = 256 * 1024;
const recordHeaderBytes = 24;
/** The offset of xl_info, which xl_rmid follows. */
const infoOffset = 16;
const firstIsContinuation = 0x0001;
const xlogManager = 0;
const xlogSwitch = 0x40;
const transactionManager = 1;
const transactionOperationMask = 0x70;
/** XLOG_XACT_COMMIT, XLOG_XACT_PREPARE, XLOG_XACT_COMMIT_PREPARED and XLOG_XACT_ABORT_PREPARED. */
const durableOperations: ReadonlySet<number> = new Set([0x00, 0x10, 0x30, 0x40]);
const isLittleEndian = endianness() === "LE";

/**
 * Returns the end of the last commit or prepared transaction on `timeline`, as a standby reports it after replay, or
 * `from` if none ends after it.
 * @param from a replay position. A receive position can be inside a record, or in the padding after a segment switch.
 * @throws ServerError if the WAL at `from` is gone, or more than `longestScanBytes` follow
 */
export async function lastCommitEnd(pgdata: string, timeline: number, from: Lsn): Promise<Lsn> {
  const before = await controlFile(pgdata);
  const pages = new Pages(join(pgdata, "pg_wal"), before, timeline);
  const start = parseLsn(from);
  const scan = new Scan(start, pages.segmentBytes);
  for (let at: bigint | null = start; at !== null; ) {
    if (at - start > longestScanBytes) {
      throw new ServerError("SERVER_STATE", `more than ${longestScanBytes} bytes of WAL follow ${from}`);
    }
    const address: bigint = at - (at % pages.pageBytes);
    const page = await pages.read(address);
    at = page && scan.through(page, address, Number(at - address));
  }
  // A segment that was removed or recycled looks like the end of the WAL. A checkpoint can do that during the scan.
  const { checkpointLsn, redoLsn } = await controlFile(pgdata);
  const isKept = scan.recordEnd / pages.segmentBytes >= parseLsn(redoLsn) / pages.segmentBytes;
  if (isKept && scan.recordEnd > parseLsn(before.checkpointLsn)) return formatLsn(scan.commitEnd);
  const where = `${formatLsn(scan.recordEnd)}, which precedes the checkpoint at ${checkpointLsn}`;
  throw new ServerError("SERVER_STATE", `could not read the WAL at ${where}`);
}

async function controlFile(pgdata: string): Promise<ControlFileDetails> {
  const control = await pollControlFile(pgdata);
  if (control === null) throw new ServerError("SERVER_STATE", "pg_control is being written");
  return control;
}

/** Follows the records from page to page. A failover waits for this, so it uses no promise or bigint per record. */
class Scan {
  /** The ends of the last complete record and of the last commit. */
  recordEnd: bigint;
  commitEnd: bigint;
  readonly #segmentBytes: bigint;
  /** The record that continues on the next page, if `left` is not zero. */
  #record = { length: 0, left: 0, info: 0, manager: 0 };

  constructor(start: bigint, segmentBytes: bigint) {
    this.recordEnd = start;
    this.commitEnd = start;
    this.#segmentBytes = segmentBytes;
  }

  /** Reads the page at `address` from offset `from`. Returns where the WAL continues, or null if it ends here. */
  through(page: DataView, address: bigint, from: number): bigint | null {
    let { length, left, info, manager } = this.#record;
    if (left > 0 && continuedBytes(page) !== left) return null;
    if (left === 0 && from === 0 && continuedBytes(page) > 0)
      throw new ServerError("SERVER_STATE", `the WAL position ${formatLsn(address)} is inside a record`);
    const size = page.byteLength;
    let offset = from || (address % this.#segmentBytes === 0n ? 40 : 24);
    let recordEnd = 0;
    let commitEnd = 0;
    let isSwitch = false;
    // Records are aligned to 8 bytes, so neither xl_tot_len nor xl_info with xl_rmid is split between pages.
    while (offset < size && !isSwitch) {
      if (left === 0) {
        length = page.getUint32(offset, isLittleEndian);
        if (length < recordHeaderBytes) break;
        left = length;
      }
      const count = Math.min(left, size - offset);
      const toInfo = infoOffset - (length - left);
      if (toInfo >= 0 && toInfo < count) {
        info = page.getUint8(offset + toInfo);
        manager = page.getUint8(offset + toInfo + 1);
      }
      left -= count;
      offset = (offset + count + 7) & ~7;
      if (left > 0) break;
      recordEnd = offset;
      if (manager === transactionManager && durableOperations.has(info & transactionOperationMask)) commitEnd = offset;
      isSwitch = manager === xlogManager && (info & 0xf0) === xlogSwitch;
    }
    this.#record = { length, left, info, manager };
    if (recordEnd > 0) this.recordEnd = address + BigInt(recordEnd);
    if (commitEnd > 0) this.commitEnd = address + BigInt(commitEnd);
    if (isSwitch) return address - (address % this.#segmentBytes) + this.#segmentBytes;
    return offset < size ? null : address + BigInt(size);
  }
}

/** xlp_rem_len, if the page begins with the rest of a record. */
function continuedBytes(page: DataView): number {
  return page.getUint16(2, isLittleEndian) & firstIsContinuation ? page.getUint32(16, isLittleEndian) : 0;
}

class Pages {
  readonly pageBytes: bigint;
  readonly segmentBytes: bigint;
  readonly #directory: string;
  readonly #timeline: number;
  #chunk = { start: 0n, bytes: Buffer.alloc(0) };

  constructor(directory: string, { walPageBytes, walSegmentBytes }: ControlFileDetails, timeline: number) {
    this.#directory = directory;
    this.#timeline = timeline;
    this.pageBytes = BigInt(walPageBytes);
    this.segmentBytes = BigInt(walSegmentBytes);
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

  async #readChunk(address: bigint): Promise<Buffer<ArrayBuffer>> {
    const name = segmentName(this.#timeline, address / this.segmentBytes, this.segmentBytes);
    const file = await absentIsNull(open(join(this.#directory, name), "r"));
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
