/** Tells damaged WAL on a standby from WAL that merely ends inside a record, and has the server fetch it again. */
import { open, readdir } from "node:fs/promises";
import { endianness } from "node:os";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, parseLsn } from "../../control/values/lsn.js";
import type { ServerAccess, ServerStatus } from "../access/types.js";
import { ServerError } from "../errors.js";
import { readControlFile } from "../formats/control-file.js";
import { newestTimeline, segmentName } from "../formats/wal-chain.js";
import { leftTimelineAt } from "./timeline-history.js";

type Positions = Pick<ServerStatus, "timeline" | "replayLsn" | "receiveLsn">;

export class WalDamage {
  readonly #access: Pick<ServerAccess, "askWorker"> & { status(): Promise<Positions> };
  readonly #pgdata: string;
  /** How far the server had received, and confirmed, damaged WAL before `refetch` made it forget that. */
  #forgotten: { readonly timeline: number; readonly lsn: Lsn } | null = null;

  constructor(access: Pick<ServerAccess, "askWorker"> & { status(): Promise<Positions> }, pgdata: string) {
    this.#access = access;
    this.#pgdata = pgdata;
  }

  /**
   * Returns the end of the WAL that the standby has received but cannot replay, or null if there is none. Call this only
   * once the startup process has replayed all that it can.
   */
  async damagedUpTo(): Promise<Lsn | null> {
    const status = await this.#access.status();
    const { timeline, replayLsn, receiveLsn } = status;
    const awaited = this.awaitedLsn(status);
    if (awaited !== null || !replayLsn || !receiveLsn || compareLsn(receiveLsn, replayLsn) <= 0) return awaited;
    const directory = join(this.#pgdata, "pg_wal");
    // At a switch point, the rest is on another timeline or is not meant to be replayed.
    if (leftTimelineAt(this.#pgdata, newestTimeline(await readdir(directory)), timeline) === replayLsn) return null;
    const { walPageBytes, walSegmentBytes } = readControlFile(this.#pgdata);
    const wal = { directory, timeline, walPageBytes, walSegmentBytes };
    return (await endsInsideRecord(wal, replayLsn, receiveLsn)) ? null : receiveLsn;
  }

  /** Returns the position up to which damaged WAL is still being fetched again, or null. */
  awaitedLsn(seen: { timeline: number | null; replayLsn?: Lsn | null; receiveLsn?: Lsn | null }): Lsn | null {
    const forgotten = this.#forgotten;
    if (forgotten === null || forgotten.timeline !== seen.timeline) return null;
    const isBack = [seen.replayLsn, seen.receiveLsn].some((lsn) => lsn && compareLsn(lsn, forgotten.lsn) >= 0);
    return isBack ? null : forgotten.lsn;
  }

  /**
   * Makes replay wait for the next WAL receiver, which overwrites the current segment from its start. Nothing is removed.
   * @param damagedUpTo the result of `damagedUpTo`
   * @throws ServerError without the control worker, or if the server's library is older than 0.5.0
   */
  async refetch(damagedUpTo: Lsn | null): Promise<void> {
    const { askWorker } = this.#access;
    if (askWorker === undefined) throw new ServerError("SERVER_STATE", "the agent has no background workers");
    if (damagedUpTo !== null) this.#forgotten = { timeline: (await this.#access.status()).timeline, lsn: damagedUpTo };
    await askWorker("refetch-wal");
  }
}

export interface WalFiles {
  readonly directory: string;
  readonly timeline: number;
  readonly walPageBytes: number;
  readonly walSegmentBytes: number;
}

const recordHeaderBytes = 24;
/** The offset of xlp_rem_len in a page header. */
const remainingOffset = 16n;

/** True if the record that follows `from` is incomplete at `to`, by its own length and by the header of the last page. */
export async function endsInsideRecord(wal: WalFiles, from: Lsn, to: Lsn): Promise<boolean> {
  const [pageBytes, segmentBytes] = [BigInt(wal.walPageBytes), BigInt(wal.walSegmentBytes)];
  const afterHeader = (page: bigint) => page + (page % segmentBytes === 0n ? 40n : 24n);
  const [replayed, end] = [parseLsn(from), parseLsn(to)];
  let at = replayed % pageBytes === 0n ? afterHeader(replayed) : replayed;
  if (end < at + 4n) return true;
  const length = await readNumber(wal, at);
  if (length < recordHeaderBytes) return false;
  let left = BigInt(length);
  let page = at - (at % pageBytes);
  const firstPage = page;
  while (page + pageBytes < end && left > 0n) {
    page += pageBytes;
    left -= page - at;
    at = afterHeader(page);
  }
  if (left <= 0n || at + left <= end) return false;
  return page === firstPage || end < at || BigInt(await readNumber(wal, page + remainingOffset)) === left;
}

/** Returns 0 if the file is missing, too short or unreadable. */
async function readNumber({ directory, timeline, walSegmentBytes }: WalFiles, at: bigint): Promise<number> {
  const segmentBytes = BigInt(walSegmentBytes);
  const bytes = Buffer.alloc(4);
  try {
    const file = await open(join(directory, segmentName(timeline, at / segmentBytes, segmentBytes)), "r");
    await file.read(bytes, 0, bytes.length, Number(at % segmentBytes)).finally(() => file.close());
  } catch {
    return 0;
  }
  return endianness() === "LE" ? bytes.readUInt32LE() : bytes.readUInt32BE();
}
