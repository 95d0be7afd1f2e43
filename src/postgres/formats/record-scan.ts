/** Follows the records in WAL files, without a running server. */

import { existsSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { absentIsNull } from "../../storage/disk.js";
import { chainSegments, segmentName, type WalChain } from "./wal-chain.js";
import type { WalSizes } from "./wal-page.js";
import { continuedBytes, longHeaderBytes, pageAddress, pageHeaderBytes, pageTimeline } from "./wal-page.js";
import { hasValidChecksum, infoOffset, previousRecord, recordHeaderBytes } from "./wal-record.js";

const chunkBytes = 256 * 1024;
/** Verifying a longer record would delay a failover. */
const longestVerifiedBytes = 1024 * 1024;
const xlogManager = 0;
const xlogSwitch = 0x40;
const transactionManager = 1;
const transactionOperationMask = 0x70;
/** XLOG_XACT_COMMIT, XLOG_XACT_PREPARE, XLOG_XACT_COMMIT_PREPARED and XLOG_XACT_ABORT_PREPARED. */
const durableOperations: ReadonlySet<number> = new Set([0x00, 0x10, 0x30, 0x40]);

/** Positions are those that a standby reports after replaying the record. */
export interface Records {
  /** Where the first record begins; null if none does. */
  readonly start: bigint | null;
  /** The end of the last complete record; null if there is none. */
  readonly end: bigint | null;
  /** The end of the last commit or prepared transaction; null if there is none. */
  readonly commitEnd: bigint | null;
}

/**
 * Scans from the first record that begins in the page at `address`, or later, to the end of the WAL or past `until`.
 * The records that end in the last page are verified. A killed process can leave that page half written, and a WAL receiver
 * leaves the old contents of a recycled segment after the last byte that it has received.
 */
export async function scanRecords(pages: Pages, address: bigint, until?: bigint): Promise<Records> {
  const scan = new Scan(pages, false);
  let beforeLastPage = scan.records;
  for (let at: bigint | null = address; at !== null;) {
    const before = scan.records;
    at = await scan.through(at);
    if (scan.records.end !== before.end) beforeLastPage = before;
    if (until !== undefined && (scan.records.end ?? 0n) >= until) return scan.records;
  }
  const { start, end } = scan.records;
  if (end === null) return scan.records;
  const check = new Scan(pages, true);
  for (let at = beforeLastPage.end ?? start; at !== null && (check.records.end ?? 0n) < end;) {
    at = await check.through(at);
  }
  return {
    start,
    end: check.records.end ?? beforeLastPage.end,
    commitEnd: check.records.commitEnd ?? beforeLastPage.commitEnd,
  };
}

/** True if the byte at `position` belongs to a complete and valid record, or to a page header that such a record needs. */
export async function isInSoundRecord(pages: Pages, position: bigint): Promise<boolean> {
  const { pageBytes, segmentBytes } = pages;
  const dataStart = (page: bigint) => page + BigInt(pageHeaderBytes(page, segmentBytes));
  let address = position - (position % pageBytes);
  const wanted = position < dataStart(address) ? dataStart(address) : position;
  // Go back to the page in which that record begins.
  for (; ; address -= pageBytes) {
    const page = await pages.read(address, Number(pageBytes));
    if (page === null) return false;
    const firstRecord = dataStart(address) + BigInt(continuedBytes(page));
    if (firstRecord <= wanted && firstRecord < address + pageBytes) break;
  }
  const scan = new Scan(pages, true);
  const hasPassed = () => (scan.records.end ?? 0n) > wanted;
  for (let at: bigint | null = address; at !== null && !hasPassed();) at = await scan.through(at);
  return hasPassed();
}

/** Reads the first bytes of records. Checksums are left to replay. */
export interface Visitor {
  /** Records of resource managers with a higher ID may be skipped. */
  readonly lastManager: number;
  /** @param head a view that the next record overwrites */
  visit(head: DataView): void;
  /** Ends the scan after the current page. */
  isDone?(): boolean;
}

/** Enough for the lists in the commit of a transaction with thousands of subtransactions or catalog changes. */
const headBytes = 64 * 1024;

/**
 * Visits the records that begin from `startLsn` to `endLsn`, and stops early where the WAL ends.
 * @param range `startLsn` is the start of a record or a page, or the end of a record
 * @returns the position up to which the WAL was read
 */
export async function visitRecords(
  pages: Pages,
  { startLsn, endLsn }: { readonly startLsn: bigint; readonly endLsn: bigint },
  visitor: Visitor,
): Promise<bigint> {
  const scan = new Scan(pages, false, { ...visitor, endLsn });
  for (let at = startLsn; ;) {
    const next = await scan.through(at);
    const end = scan.records.end ?? 0n;
    if (next === null || end > endLsn || visitor.isDone?.()) return end > at ? end : at;
    at = next;
  }
}

/** A failover waits for this, and V8 may only interpret it, so most records take no promise, bigint or call. */
class Scan {
  records: Records = { start: null, end: null, commitEnd: null };
  readonly #pages: Pages;
  readonly #verifies: boolean;
  /** The record that continues on the next page, if `left` is not zero. */
  #record = { length: 0, left: 0, info: 0, manager: 0 };
  #pieces: Uint8Array[] = [];
  /** Where the current record and the one before it begin. Only a scan that verifies keeps these. */
  #begin: bigint | null = null;
  #previous: bigint | null = null;
  readonly #visitor: (Visitor & { readonly endLsn: bigint }) | undefined;
  readonly #headBytes = new Uint8Array(headBytes);
  readonly #head = new DataView(this.#headBytes.buffer);
  #isInRange = false;

  constructor(pages: Pages, verifies: boolean, visitor?: Visitor & { readonly endLsn: bigint }) {
    this.#pages = pages;
    this.#visitor = visitor;
    this.#verifies = verifies;
  }

  /** Reads the rest of a page from `at`, a record or the page's start. Returns where the WAL continues, or null. */
  async through(at: bigint): Promise<bigint | null> {
    const { pageBytes, segmentBytes } = this.#pages;
    const address = at - (at % pageBytes);
    const page = await this.#pages.read(address);
    if (page === null) return null;
    let { length, left, info, manager } = this.#record;
    let { start, end, commitEnd } = this.records;
    const size = page.byteLength;
    const bytes = new Uint8Array(page.buffer, page.byteOffset, size);
    const words = new Uint32Array(page.buffer, page.byteOffset, size / 4);
    const verifies = this.#verifies;
    const visitor = this.#visitor;
    const lastManager = Math.max(transactionManager, visitor?.lastManager ?? 0);
    // After a crash, PostgreSQL writes new records over the missing rest of an unfinished one.
    if (visitor && at === address && continuedBytes(page) === 0) left = 0;
    let offset = Number(at - address) || pageHeaderBytes(address, segmentBytes);
    if (at === address && start === null) offset = (offset + continuedBytes(page) + 7) & ~7;
    else if (at === address && continuedBytes(page) !== left) return null;
    if (start === null && offset <= size) start = address + BigInt(offset);
    let lastEnd = 0;
    let lastCommitEnd = 0;
    let isSwitch = false;
    // Records are aligned to 8 bytes, so neither xl_tot_len nor xl_info with xl_rmid is split between pages.
    while (offset < size && !isSwitch) {
      if (left === 0) {
        length = words[offset >> 2]!;
        if (length < recordHeaderBytes) break;
        // Most records end in their page, and are neither a commit nor a switch.
        if (!verifies && length <= size - offset && bytes[offset + infoOffset + 1]! > lastManager) {
          offset = (offset + length + 7) & ~7;
          lastEnd = offset;
          continue;
        }
        left = length;
        if (verifies) [this.#previous, this.#begin] = [this.#begin, address + BigInt(offset)];
      }
      const count = Math.min(left, size - offset);
      const toInfo = infoOffset - (length - left);
      if (toInfo >= 0 && toInfo < count) {
        info = bytes[offset + toInfo]!;
        manager = bytes[offset + toInfo + 1]!;
      }
      if (visitor && left === length) this.#isInRange = offset <= Number(visitor.endLsn - address);
      if (visitor) this.#keepHead(bytes, offset, count, length - left);
      left -= count;
      if (verifies && length <= longestVerifiedBytes && !this.#mayBeSound(page, offset, count, left)) break;
      offset = (offset + count + 7) & ~7;
      if (left > 0) break;
      lastEnd = offset;
      if (this.#isInRange) visitor?.visit(this.#head);
      if (manager === transactionManager && durableOperations.has(info & transactionOperationMask))
        lastCommitEnd = offset;
      isSwitch = manager === xlogManager && (info & 0xf0) === xlogSwitch;
    }
    if (lastEnd > 0) end = isSwitch ? address - (address % segmentBytes) + segmentBytes : address + BigInt(lastEnd);
    if (lastCommitEnd > 0) commitEnd = address + BigInt(lastCommitEnd);
    this.#record = { length, left, info, manager };
    this.records = { start, end, commitEnd };
    if (isSwitch) return end;
    return offset < size ? null : address + pageBytes;
  }

  /** @param done how many bytes of the record precede this piece */
  #keepHead(page: Uint8Array, offset: number, count: number, done: number): void {
    const wanted = Math.min(count, headBytes - done);
    if (wanted > 0) this.#headBytes.set(page.subarray(offset, offset + wanted), done);
  }

  /** Takes the next piece of a record. Returns false if it is the last, and the record is damaged or out of place. */
  #mayBeSound(page: DataView, offset: number, count: number, left: number): boolean {
    this.#pieces.push(new Uint8Array(page.buffer, page.byteOffset + offset, count));
    if (left > 0) return true;
    const isInOnePage = this.#pieces.length === 1;
    const record = Buffer.concat(this.#pieces.splice(0));
    return hasValidChecksum(record) && this.#isLinked(previousRecord(record), isInOnePage);
  }

  /** The checksum of a record from the segment's earlier use is still valid. Only its link to the previous record shows its age. */
  #isLinked(link: bigint, isInOnePage: boolean): boolean {
    if (this.#previous !== null) return link === this.#previous;
    // This is the scan's first record. It is new if it reaches the start of a page that is, and an old one links back by more
    // than a segment. So does a record that follows a very long one, which a scan from an earlier page will find.
    const { pageBytes, segmentBytes } = this.#pages;
    const begin = this.#begin ?? 0n;
    const address = begin - (begin % pageBytes);
    const isFirstInPage = Number(begin - address) === pageHeaderBytes(address, segmentBytes);
    return !isInOnePage || isFirstInPage || begin - link < segmentBytes;
  }
}

/** The pages of one timeline. */
export class Pages {
  readonly pageBytes: bigint;
  readonly segmentBytes: bigint;
  readonly #directory: string;
  readonly #timeline: number;
  #chunk = { start: 0n, bytes: Buffer.alloc(0) };

  constructor(pgdata: string, { walPageBytes, walSegmentBytes }: WalSizes, timeline: number) {
    this.#directory = join(pgdata, "pg_wal");
    this.#timeline = timeline;
    this.pageBytes = BigInt(walPageBytes);
    this.segmentBytes = BigInt(walSegmentBytes);
  }

  pathOf(position: bigint): string {
    return join(this.#directory, segmentName(this.#timeline, position / this.segmentBytes, this.segmentBytes));
  }

  /** Returns the page that starts at `address`, or null if it has not been written. A long scan reads further ahead. */
  async read(
    address: bigint,
    aheadBytes = Math.min(chunkBytes, 2 * this.#chunk.bytes.length),
  ): Promise<DataView | null> {
    const size = Number(this.pageBytes);
    const isInChunk = () =>
      address >= this.#chunk.start && address - this.#chunk.start + this.pageBytes <= this.#chunk.bytes.length;
    if (!isInChunk())
      this.#chunk = { start: address, bytes: await this.readChunk(address, Math.max(size, aheadBytes)) };
    if (!isInChunk()) return null;
    const { start, bytes } = this.#chunk;
    const page = new DataView(bytes.buffer, bytes.byteOffset + Number(address - start), size);
    return pageAddress(page) === address ? page : null;
  }

  /** Returns the start of the last of the written segments that follow the one containing `position`, or of that one. */
  async lastSegment(position: bigint): Promise<bigint> {
    let last = position - (position % this.segmentBytes);
    for (;;) {
      const page = await this.read(last + this.segmentBytes, Number(this.pageBytes));
      // A promotion recycles the parent timeline's later segments, possibly to the same addresses.
      if (page === null || pageTimeline(page) !== this.#timeline) return last;
      last += this.segmentBytes;
    }
  }

  /** Returns the start of the last written page, given a position on this timeline that has been written. */
  async lastPage(position: bigint): Promise<bigint> {
    const { pageBytes, segmentBytes } = this;
    let low = await this.lastSegment(position);
    const file = await absentIsNull(open(this.pathOf(low), "r"));
    if (file === null) return low;
    try {
      const header = new DataView(new ArrayBuffer(longHeaderBytes));
      for (let high = low + segmentBytes; high - low > pageBytes;) {
        const middle = (low + high) / 2n;
        await file.read(header, 0, header.byteLength, Number(middle % segmentBytes));
        const isOurs = middle <= position || pageTimeline(header) === this.#timeline;
        if (isOurs && pageAddress(header) === middle) low = middle;
        else high = middle;
      }
      return low;
    } finally {
      await file.close();
    }
  }

  protected async readChunk(address: bigint, length: number): Promise<Buffer<ArrayBuffer>> {
    const file = await absentIsNull(open(this.pathOf(address), "r"));
    if (file === null) return Buffer.alloc(0);
    try {
      const bytes = Buffer.alloc(length);
      const { bytesRead } = await file.read(bytes, 0, length, Number(address % this.segmentBytes));
      return bytes.subarray(0, bytesRead);
    } finally {
      await file.close();
    }
  }
}

type Lineage = Pick<WalChain, "timeline" | "history">;

/** The pages of a timeline and its ancestors. Each segment is read from the newest timeline that has it, as in recovery. */
export class LineagePages extends Pages {
  readonly #directory: string;
  readonly #lineage: Lineage;

  constructor(pgdata: string, sizes: WalSizes, lineage: Lineage) {
    super(pgdata, sizes, lineage.timeline);
    this.#directory = join(pgdata, "pg_wal");
    this.#lineage = lineage;
  }

  protected namesOf(position: bigint): readonly string[] {
    const range = { startLsn: position, endLsn: position, segmentBytes: Number(this.segmentBytes) };
    return [...chainSegments({ ...this.#lineage, ...range })].flatMap(({ names }) => names);
  }

  override pathOf(position: bigint): string {
    const paths = this.namesOf(position).map((name) => join(this.#directory, name));
    return paths.find((path) => existsSync(path)) ?? super.pathOf(position);
  }
}
