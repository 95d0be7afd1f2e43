/**
 * Lists the segments of one database's archive. Most stores are listed whole. An SFTP server is listed one directory at a time
 * and only on demand (see state/segments.ts), and the primary keeps its listings in a file in the archive. Every node, and a
 * restore without a cluster, can then begin with those.
 */
import * as v from "valibot";
import { parseLsn } from "../../../control/values/lsn.js";
import { isSftp, type Repository } from "../adapters/config-file.js";
import type { BackupSet } from "../state/contents.js";
import { type Directories, type DirectoryListing, ListingNeeded, timelineIn } from "../state/segments.js";
import { type ArchivedFile, listArchive, readIfArchived, writeArchived } from "./archive-files.js";
import type { DatabaseIdentity } from "./info.js";
import type { RunOptions } from "./pgbackrest.js";

const memoryFile = "pg_replica.listings";
/** By archive and directory, as in "15-1/0000000100000000". A segment is its last eight digits, and its time in seconds. */
const memorySchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.record(v.string(), v.object({ listedAtMs: v.number(), segments: v.array(v.tuple([v.number(), v.number()])) })),
);
type Memory = v.InferOutput<typeof memorySchema>;

/** How many directories are listed at once. OpenSSH drops connections at random once ten are logging in. */
const parallelListings = 3;
/** A listing of WAL from before the newest backup is due to be repeated at this age, so that a removed segment is noticed. */
const recheckAfterMs = 86_400_000;

/** A directory's name, with which the names of its files also begin. */
const directoryPattern = /^[0-9A-F]{16}/;
const segmentPattern = /^[0-9A-F]{16}([0-9A-F]{8})-[0-9a-f]{40}(\.(gz|zst|lz4|bz2))?$/;

export interface Archive {
  /** The files outside its directories: history files, and pg_replica's own. */
  readonly files: readonly ArchivedFile[];
  readonly directories: Directories;
}

export class ArchiveListings {
  /** Called after each listing on demand. */
  onListed: (() => Promise<void>) | undefined;
  readonly #repository: Repository;
  readonly #run: RunOptions;
  readonly #archives = new Map<string, Map<string, DirectoryListing | null>>();
  #memory: Memory = {};
  #unsaved = 0;

  constructor(repository: Repository, run: RunOptions) {
    this.#repository = repository;
    this.#run = run;
  }

  /** The number of listings that the archive's file lacks. */
  get unsaved(): number {
    return this.#unsaved;
  }

  /** @param databases oldest first. The result has the same order. @throws BackupError */
  async open(databases: readonly DatabaseIdentity[]): Promise<Archive[]> {
    const newest = databases.at(-1);
    if (newest === undefined) return [];
    const isLazy = isSftp(this.#repository);
    const listEach = async () => {
      const entries = [];
      for (const { archiveId } of databases)
        entries.push(await listArchive(this.#repository, archiveId, { ...this.#run, recurse: !isLazy }));
      return entries;
    };
    // Nearly every question needs the last directory, so its listing does not wait to be asked for.
    const last = isLazy ? newest.lastSegment?.slice(0, 16) : undefined;
    const [entries, memory, ofLast] = await Promise.all([
      listEach(),
      isLazy ? this.#recall(newest.archiveId) : {},
      last === undefined ? null : this.#list(newest.archiveId, last),
    ]);
    this.#memory = memory;
    const archives = databases.map(({ archiveId }, index) => this.#add(archiveId, entries[index] ?? [], isLazy));
    if (last !== undefined && ofLast !== null) this.#note(newest.archiveId, last, ofLast);
    return archives;
  }

  /** Returns the answer of `question`, which must have no effects, after listing the directories that it needs. */
  async ask<T>(question: () => T): Promise<T> {
    for (;;) {
      try {
        return question();
      } catch (error) {
        if (!(error instanceof ListingNeeded)) throw error;
        const [archiveId] = [...this.#archives].find(([, directories]) => directories === error.directories) ?? [];
        if (archiveId === undefined) throw error;
        await this.#listAll(withSuccessors(error).map((directory) => [archiveId, directory]));
        await this.onListed?.();
      }
    }
  }

  /** From now on, answers rest only on present listings. */
  forget(): void {
    for (const directories of this.#archives.values())
      for (const [name, listing] of directories) if (listing?.isRemembered) directories.set(name, null);
  }

  /**
   * Repeats every remembered listing of the WAL since `backup` began, without which the present state cannot be
   * restored. That costs one round trip for each segment, which is far less than archiving it did.
   * @throws BackupError
   */
  async recheckSince(archiveId: string, { timeline, startLsn }: BackupSet): Promise<void> {
    const since = this.#listings().filter(
      (one) =>
        one.archiveId === archiveId &&
        one.listing.isRemembered &&
        timelineIn(one.directory) >= timeline &&
        BigInt(`0x${one.directory.slice(8)}`) >= parseLsn(startLsn) >> 32n,
    );
    await this.#listAll(since.map(({ directory }) => [archiveId, directory]));
  }

  /** Repeats up to `count` listings that are due, the oldest first. @throws BackupError */
  async recheck(count: number, nowMs: number): Promise<void> {
    const due = this.#listings()
      // A time in the future came from a wrong clock.
      .filter(({ listing }) => listing.isRemembered && Math.abs(nowMs - listing.listedAtMs) >= recheckAfterMs)
      .sort((a, b) => a.listing.listedAtMs - b.listing.listedAtMs);
    await this.#listAll(due.slice(0, count).map(({ archiveId, directory }) => [archiveId, directory]));
  }

  /** Writes the listings to the archive, if any is new. @throws BackupError */
  async save(): Promise<void> {
    if (this.#unsaved === 0) return;
    const entries = this.#listings().map(({ archiveId, directory, listing: { listedAtMs, times } }) => [
      `${archiveId}/${directory}`,
      { listedAtMs, segments: [...times].map(([place, atMs]) => [place, atMs / 1000]) },
    ]);
    await writeArchived(this.#repository, memoryFile, JSON.stringify(Object.fromEntries(entries)), this.#run);
    this.#unsaved = 0;
  }

  /** A file that is missing or damaged only costs time. */
  async #recall(archiveId: string): Promise<Memory> {
    const text = await readIfArchived(this.#repository, archiveId, memoryFile, this.#run).catch(() => "");
    const memory = v.safeParse(memorySchema, text);
    return memory.success ? memory.output : {};
  }

  #add(archiveId: string, entries: readonly ArchivedFile[], isLazy: boolean): Archive {
    const directories = new Map<string, DirectoryListing | null>(listingsOf(entries));
    for (const name of isLazy ? directories.keys() : []) {
      const saved = this.#memory[`${archiveId}/${name}`];
      const times = new Map(saved?.segments.map(([place, seconds]) => [place, seconds * 1000]));
      directories.set(name, saved === undefined ? null : { listedAtMs: saved.listedAtMs, isRemembered: true, times });
    }
    this.#archives.set(archiveId, directories);
    return { files: entries.filter(({ name }) => !directoryPattern.test(name)), directories };
  }

  #listings() {
    return [...this.#archives].flatMap(([archiveId, directories]) =>
      [...directories].flatMap(([directory, listing]) => (listing === null ? [] : { archiveId, directory, listing })),
    );
  }

  async #listAll(places: ReadonlyArray<readonly [archiveId: string, directory: string]>): Promise<void> {
    for (let start = 0; start < places.length; start += parallelListings) {
      const batch = places.slice(start, start + parallelListings);
      await Promise.all(batch.map(async (place) => this.#note(...place, await this.#list(...place))));
    }
  }

  async #list(archiveId: string, directory: string): Promise<DirectoryListing> {
    const files = await listArchive(this.#repository, `${archiveId}/${directory}`, { ...this.#run, recurse: false });
    return listingsOf(files).get(directory) ?? { listedAtMs: Date.now(), isRemembered: false, times: new Map() };
  }

  #note(archiveId: string, directory: string, listing: DirectoryListing): void {
    this.#archives.get(archiveId)?.set(directory, listing);
    this.#unsaved += 1;
  }
}

/** Adds the next directories that have never been listed, so that several are listed at once. */
function withSuccessors({ directories, directory, continues }: ListingNeeded): string[] {
  if (!continues) return [directory];
  const later = [...directories.keys()].filter((name) => name > directory && name.startsWith(directory.slice(0, 8)));
  const next = later.sort().slice(0, parallelListings - 1);
  return [directory, ...next.filter((name) => directories.get(name) === null)];
}

function listingsOf(files: readonly ArchivedFile[]): Map<string, DirectoryListing> {
  const listings = new Map<string, DirectoryListing & { times: Map<number, number> }>();
  for (const { name, atMs } of files) {
    const [directory, place] = [directoryPattern.exec(name)?.[0], segmentPattern.exec(name)?.[1]];
    if (directory === undefined) continue;
    const listing = listings.get(directory) ?? { listedAtMs: Date.now(), isRemembered: false, times: new Map() };
    if (place !== undefined) listing.times.set(Number.parseInt(place, 16), atMs);
    listings.set(directory, listing);
  }
  return listings;
}
