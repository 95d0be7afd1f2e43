/** Reads what a repository holds. Nothing here writes to it. */

import { parseLsn } from "../../../control/values/lsn.js";
import { segmentName, timelineName, timelineOf } from "../../../postgres/formats/wal-chain.js";
import { optionsOf, type Repository } from "../adapters/config-file.js";
import {
  type Branch,
  groupPeriods,
  type History,
  type Period,
  type RepositoryContents,
  type StoredDatabase,
} from "../state/contents.js";
import { listContents } from "../state/listing.js";
import { clusterTag, isForeign, rivalOf, writerOf } from "../state/ownership.js";
import { ArchivedSegments, timelinesOf } from "../state/segments.js";
import { archivesOutOfOrder } from "../state/transfers.js";
import { type ArchivedFile, readArchived } from "./archive-files.js";
import { ArchiveListings } from "./archive-listing.js";
import { type CatalogEntry, readNewestEntry, recordedDamage, recordedPeriods } from "./catalog.js";
import { type DatabaseInfo, readIndex, withBackups } from "./info.js";
import { forksOf } from "./node.js";
import type { RunOptions } from "./pgbackrest.js";

export interface Contents extends RepositoryContents {
  /** Any question that concerns the segments must go through its `ask`. */
  readonly listings: ArchiveListings;
  /** What the cluster recorded last, or null. */
  readonly catalog: CatalogEntry | null;
  /** The timelines that were left out, because another cluster wrote them. */
  readonly foreignTimelines: ReadonlySet<number>;
  /** The history of any timeline with WAL, including one that is not the last of its branch. */
  historyOf(timeline: number): Promise<History | undefined>;
}

export interface ReadOptions extends RunOptions {
  /** Read only this cluster's history. */
  readonly clusterId?: string | undefined;
  /** Resolves when the archive has the WAL that the caller needs. The backups are read meanwhile. */
  readonly archiving?: Promise<unknown> | undefined;
}

/** @throws BackupError */
export async function readContents(
  repository: Repository,
  { clusterId = "", archiving, ...run }: ReadOptions = {},
): Promise<Contents> {
  const foreignTimelines = new Set<number>();
  const databases: StoredDatabase[] = [];
  const branches: Branch[] = [];
  /** Their contents by path; null until one is read. */
  const historyFiles = new Map<string, string | null>();
  let catalog: CatalogEntry | null = null;
  let newestTimeline = 1;

  /** A timeline that began before archiving did may lack its history file. */
  const readHistoryFile = async (archiveId: string, timeline: number): Promise<string> => {
    const name = `${timelineName(timeline)}.history`;
    const path = `${archiveId}/${name}`;
    if (historyFiles.get(path) === null) historyFiles.set(path, await readArchived(repository, archiveId, name, run));
    return historyFiles.get(path) ?? "";
  };
  const readHistory = async (database: StoredDatabase, timeline: number): Promise<History> => {
    return { database, timeline, forks: forksOf(await readHistoryFile(database.archiveId, timeline)) };
  };

  const index = await readIndex(repository, run);
  const listings = new ArchiveListings(repository, run);
  const [infos, archives] = await Promise.all([
    withBackups(repository, index, run),
    Promise.resolve(archiving).then(() => listings.open(index.databases)),
  ]);
  for (const [position, info] of infos.entries()) {
    const { files = [], directories = new Map() } = archives[position] ?? {};
    const timelines = timelinesOf(directories);
    const recorded = recordedPeriods(files);
    const written = new Set([
      ...timelines,
      ...files.map(({ name }) => timelineOf(name)),
      ...recorded.map(({ timeline }) => timeline),
    ]);
    const foreign = [...written].filter((timeline) => isForeign(recorded, timeline, clusterId));
    for (const timeline of foreign) foreignTimelines.add(timeline);
    const own = files.filter(
      (file) => !foreign.includes(recordedPeriods([file])[0]?.timeline ?? timelineOf(file.name)),
    );
    const backups = info.backups.filter(({ timeline }) => !foreign.includes(timeline));
    for (const { name } of files) if (name.endsWith(".history")) historyFiles.set(`${info.archiveId}/${name}`, null);
    newestTimeline = Math.max(newestTimeline, ...timelines, ...files.map(({ name }) => timelineOf(name)));
    // The last branch nearly always needs this history, and each request to a distant repository takes a second.
    const [entry] = await Promise.all([
      readNewestEntry(repository, info.archiveId, own, run),
      readHistoryFile(info.archiveId, recordedPeriods(own).at(-1)?.timeline ?? 1),
    ]);
    const segmentBytes = entry?.segmentBytes ?? inferSegmentBytes({ ...info, backups });
    const database: StoredDatabase = {
      ...info,
      backups: backups.map(({ firstSegment: _, ...backup }) => backup),
      segments: new ArchivedSegments(directories, segmentBytes, foreign),
      unsentFrom: archivesOutOfOrder(optionsOf(repository)) ? 0 : undefined,
      segmentBytes,
      damagedWal: recordedDamage(own),
      superuser: entry?.superuser ?? "postgres",
    };
    const hasWal = (timeline: number) => database.segments.has(timeline);
    const periods = await listings.ask(() => groupPeriods(periodsOf(database, timelines, own), hasWal));
    for (const { timeline, startedAtMs } of periods) {
      const branch = { ...(await readHistory(database, timeline)), startedAtMs };
      const writer = writerOf(recorded, timeline);
      const isOwn = writer === clusterTag(clusterId);
      branches.push({
        ...branch,
        writer,
        rival: isOwn ? undefined : await listings.ask(() => rivalOf(recorded, branch)),
      });
      newestTimeline = Math.max(newestTimeline, timeline);
    }
    databases.push(database);
    catalog = entry ?? catalog;
  }
  const historyOf = async (timeline: number) => {
    const database = await listings.ask(() => databases.findLast(({ segments }) => segments.has(timeline)));
    return database && readHistory(database, timeline);
  };
  return { databases, branches, newestTimeline, catalog, foreignTimelines, historyOf, listings };
}

/** The output of `backup list`. @throws BackupError */
export function listingOf(contents: Contents): Promise<ReturnType<typeof listContents>> {
  return contents.listings.ask(() => listContents(contents));
}

/** For a repository that pgBackRest alone has filled: the size with which the backups' positions match their file names. */
function inferSegmentBytes({ backups }: DatabaseInfo): number {
  const usual = 2 ** 24;
  const fits = (bytes: number) =>
    backups.every(
      ({ timeline, startLsn, firstSegment }) =>
        segmentName(timeline, parseLsn(startLsn) / BigInt(bytes), BigInt(bytes)) === firstSegment,
    );
  return [usual, ...Array.from({ length: 11 }, (_, power) => 2 ** (20 + power))].find(fits) ?? usual;
}

/** An unrecorded timeline began when its history file was archived. */
function periodsOf(
  { segments }: StoredDatabase,
  timelines: readonly number[],
  files: readonly ArchivedFile[],
): Period[] {
  const recorded = recordedPeriods(files);
  const others = timelines.filter((timeline) => !recorded.some((period) => period.timeline === timeline));
  const estimated = others.flatMap((timeline) => {
    if (!segments.has(timeline)) return [];
    const history = files.find(({ name }) => name === `${timelineName(timeline)}.history`);
    return { timeline, startedAtMs: history?.atMs ?? segments.firstArchivedAt(timeline) ?? 0, branch: null };
  });
  return [...recorded, ...estimated];
}
