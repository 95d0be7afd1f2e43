/** Tells damaged WAL on a standby from WAL that merely ends inside a record, and has the server fetch it again. */

import { open, readdir } from "node:fs/promises";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, parseLsn } from "../../control/values/lsn.js";
import type { ServerAccess, ServerStatus } from "../access/types.js";
import { viewOf } from "../formats/bytes.js";
import { readControlFile } from "../formats/control-file.js";
import { newestTimeline, segmentName } from "../formats/wal-chain.js";
import type { WalSizes } from "../formats/wal-page.js";
import { continuedBytes, longHeaderBytes, recordPieces } from "../formats/wal-page.js";
import { lengthBytes, recordHeaderBytes, recordLength } from "../formats/wal-record.js";
import { extendShortSegments } from "./short-segments.js";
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
   * @throws ServerError
   */
  async refetch(damagedUpTo: Lsn | null): Promise<void> {
    if (damagedUpTo !== null) this.#forgotten = { timeline: (await this.#access.status()).timeline, lsn: damagedUpTo };
    await extendShortSegments(this.#pgdata);
    await this.#access.askWorker("refetch-wal");
  }
}

export interface WalFiles extends WalSizes {
  readonly directory: string;
  readonly timeline: number;
}

/** True if the record that follows `from` is incomplete at `to`, by its own length and by the header of the last page. */
export async function endsInsideRecord(wal: WalFiles, from: Lsn, to: Lsn): Promise<boolean> {
  const end = parseLsn(to);
  const [field] = recordPieces(parseLsn(from), lengthBytes, wal);
  if (field === undefined || end < field.end) return true;
  const length = recordLength(await readHeader(wal, field.start));
  if (length < recordHeaderBytes) return false;
  let last = field;
  for (last of recordPieces(field.start, length, wal)) if (last.page + BigInt(wal.walPageBytes) >= end) break;
  const left = length - last.offset;
  if (last.start + BigInt(left) <= end) return false;
  return last.offset === 0 || end < last.start || continuedBytes(await readHeader(wal, last.page)) === left;
}

/** Reads the start of a page or record. Returns zeros if the file is missing, too short or unreadable. */
async function readHeader({ directory, timeline, walSegmentBytes }: WalFiles, at: bigint): Promise<DataView> {
  const segmentBytes = BigInt(walSegmentBytes);
  const bytes = Buffer.alloc(longHeaderBytes);
  await open(join(directory, segmentName(timeline, at / segmentBytes, segmentBytes)), "r")
    .then((file) => file.read(bytes, 0, bytes.length, Number(at % segmentBytes)).finally(() => file.close()))
    .catch(() => bytes.fill(0));
  return viewOf(bytes);
}
