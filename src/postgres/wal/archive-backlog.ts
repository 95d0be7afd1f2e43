/**
 * Has a new primary archive the files that its predecessors may not have archived. A standby marks all WAL that it receives as
 * archived, so they must be queued again.
 *
 * The archive may have the first few already. A command that rejects existing files would fail on those for ever, and the
 * archiver never skips a file. So a file that fails is taken out of the queue and tried again later.
 */
import { readdir, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { formatLsn, parseLsn } from "../../control/lsn.js";
import type { ArchiveRecord } from "../../control/retention/record.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { isSegmentName, segmentOf, timelineOf } from "../prepare/wal-chain.js";
import type { ArchiveProgress, WalPosition } from "../replication/slot-access-types.js";
import { describeFiles } from "./archive-status.js";
import { segmentsSince } from "./older-wal.js";
import { ancestorHistories, readHistory } from "./timeline-history.js";

/** From pg_stat_archiver. The counters can be reset, so only their changes matter. */
export type ArchiverStatistics = {
  readonly archived: string;
  readonly failed: string;
  readonly lastFailed: string | null;
};

export interface Archiver {
  statistics(): Promise<ArchiverStatistics>;
  wake(): Promise<unknown>;
  now(): number;
}

interface Attempt {
  readonly isQueued: boolean;
  /** When the file entered or left the queue, and the statistics at that time. */
  readonly atMs: number;
  readonly since: ArchiverStatistics;
  /** How often it was queued again because another file had been archived. Retries during an outage do not count. */
  readonly retries: number;
}

const maxRetries = 3;
const retryAfterMs = 60_000;

const isHistory = (name: string): boolean => name.endsWith(".history");

export class ArchiveBacklog {
  readonly #pgdata: string;
  readonly #archiver: Archiver;
  /** The predecessors' files that are not archived yet. */
  readonly #inherited = new Map<string, Attempt>();
  readonly #warnings: string[] = [];
  #hasInherited = false;

  constructor(pgdata: string, archiver: Archiver) {
    this.#pgdata = pgdata;
    this.#archiver = archiver;
  }

  /** Call this periodically on a primary. */
  async advance(
    position: WalPosition,
    record: ArchiveRecord | undefined,
    ownTimeline: number,
  ): Promise<ArchiveProgress> {
    if (!this.#hasInherited && record !== undefined) await this.#inherit(position, record, ownTimeline);
    this.#hasInherited = true;
    const queued = await this.#queued();
    if (this.#inherited.size > 0) await this.#review(queued);
    const size = BigInt(position.segmentBytes);
    let segment = parseLsn(position.lsn) / size;
    let fromTimeline = position.timeline + 1;
    for (const name of [...queued, ...this.#inherited.keys()]) {
      if (isHistory(name)) fromTimeline = Math.min(fromTimeline, timelineOf(name));
      else if (segmentOf(name, size) < segment) segment = segmentOf(name, size);
    }
    return { record: { fromLsn: formatLsn(segment * size), fromTimeline }, warnings: this.#warnings.splice(0) };
  }

  async #inherit(position: WalPosition, record: ArchiveRecord, ownTimeline: number): Promise<void> {
    const directory = join(this.#pgdata, "pg_wal");
    const present = new Set(await readdir(directory));
    // This server may still have files queued from an earlier time as primary.
    const names = await this.#queued();
    for (const name of segmentsSince(this.#pgdata, position, record.fromLsn)) names.add(name);
    for (const { timeline, name, text } of ancestorHistories(readHistory(this.#pgdata, position.timeline))) {
      if (timeline < record.fromTimeline) continue;
      // A clone receives only the history file of its own timeline.
      if (!present.has(name)) replaceFileDurably(join(directory, name), text);
      present.add(name);
      names.add(name);
    }
    const inherited = [...names].filter((name) => timelineOf(name) < ownTimeline).sort();
    const statistics = await this.#archiver.statistics();
    for (const name of inherited) if (present.has(name)) await this.#enqueue(name, statistics, 0);
    await this.#archiver.wake();
    const missing = inherited.filter((name) => !present.has(name));
    if (missing.length > 0)
      this.#warn(`does not have ${describeFiles(missing)} that the previous primary had yet to archive`);
  }

  async #review(queued: ReadonlySet<string>): Promise<void> {
    const statistics = await this.#archiver.statistics();
    for (const [name, { isQueued, atMs, since, retries }] of this.#inherited) {
      if (!isQueued) {
        const archiveWorks = statistics.archived !== since.archived;
        if (!archiveWorks && this.#archiver.now() - atMs < retryAfterMs) continue;
        await this.#enqueue(name, statistics, retries + Number(archiveWorks));
        await this.#archiver.wake();
      } else if (!queued.has(name)) this.#inherited.delete(name);
      else if (statistics.lastFailed === name && statistics.failed !== since.failed) {
        await this.#withdraw(name, statistics, retries);
        await this.#archiver.wake();
      }
    }
  }

  /** Needs no fsync: after a crash, the record still includes the file. */
  async #enqueue(name: string, since: ArchiverStatistics, retries: number): Promise<void> {
    await rm(this.#statusPath(`${name}.done`), { force: true });
    await writeFile(this.#statusPath(`${name}.ready`), "", { mode: 0o600 });
    this.#inherited.set(name, { isQueued: true, atMs: this.#archiver.now(), since, retries });
  }

  async #withdraw(name: string, since: ArchiverStatistics, retries: number): Promise<void> {
    await rename(this.#statusPath(`${name}.ready`), this.#statusPath(`${name}.done`));
    this.#inherited.set(name, { isQueued: false, atMs: this.#archiver.now(), since, retries });
    if (retries < maxRetries) return;
    this.#inherited.delete(name);
    this.#warn(
      `skipped ${name}, which the archive keeps rejecting, probably because the previous primary has archived it`,
    );
  }

  #warn(what: string): void {
    this.#warnings.push(`${what}; if the archive has a gap there, take a new base backup`);
  }

  /** Leaves out partial segments and backup history files, which recovery does not read. */
  async #queued(): Promise<Set<string>> {
    const names = (await readdir(this.#statusPath(""))).flatMap((entry) => /^(.*)\.ready$/.exec(entry)?.[1] ?? []);
    return new Set(names.filter((name) => isSegmentName(name) || isHistory(name)));
  }

  #statusPath(entry: string): string {
    return join(this.#pgdata, "pg_wal", "archive_status", entry);
  }
}
