/** Reads what a repository holds. Nothing here writes to it. */

import { parseLsn } from "../../../control/values/lsn.js";
import { segmentName, segmentOf, timelineName, timelineOf } from "../../../postgres/formats/wal-chain.js";
import type { Repository } from "../process/config-file.js";
import {
  type Branch,
  groupPeriods,
  type History,
  type Period,
  type RepositoryContents,
  type StoredDatabase,
} from "../state/contents.js";
import { clusterTag, isForeign, rivalOf, writerOf } from "../state/ownership.js";
import { type ArchivedFile, listArchive, readArchived } from "./archive-files.js";
import { type CatalogEntry, readNewestEntry, recordedDamage, recordedPeriods } from "./catalog.js";
import { type DatabaseInfo, readInfo } from "./info.js";
import { forksOf } from "./node.js";
import type { RunOptions } from "./pgbackrest.js";

export interface Contents extends RepositoryContents {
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
}

/** @throws BackupError */
export async function readContents(
  repository: Repository,
  { clusterId = "", ...run }: ReadOptions = {},
): Promise<Contents> {
  const foreignTimelines = new Set<number>();
  const databases: StoredDatabase[] = [];
  const branches: Branch[] = [];
  const historyFiles = new Set<string>();
  let catalog: CatalogEntry | null = null;
  let newestTimeline = 1;

  /** A timeline that began before archiving did may lack its history file. */
  const readHistory = async (database: StoredDatabase, timeline: number): Promise<History> => {
    const name = `${timelineName(timeline)}.history`;
    const isThere = historyFiles.has(`${database.archiveId}/${name}`);
    const text = isThere ? await readArchived(repository, database.archiveId, name, run) : "";
    return { database, timeline, forks: forksOf(text) };
  };

  for (const info of await readInfo(repository, run)) {
    const files = await listArchive(repository, info.archiveId, { ...run, recurse: true });
    const recorded = recordedPeriods(files);
    const written = new Set([
      ...files.map(({ name }) => timelineOf(name)),
      ...recorded.map(({ timeline }) => timeline),
    ]);
    const foreign = [...written].filter((timeline) => isForeign(recorded, timeline, clusterId));
    for (const timeline of foreign) foreignTimelines.add(timeline);
    const own = files.filter(
      (file) => !foreign.includes(recordedPeriods([file])[0]?.timeline ?? timelineOf(file.name)),
    );
    const backups = info.backups.filter(({ timeline }) => !foreign.includes(timeline));
    const entry = await readNewestEntry(repository, info.archiveId, own, run);
    const database = storedDatabase({ ...info, backups }, own, entry);
    for (const { name } of files) {
      if (name.endsWith(".history")) historyFiles.add(`${info.archiveId}/${name}`);
      newestTimeline = Math.max(newestTimeline, timelineOf(name));
    }
    const hasWal = (timeline: number) => database.segments.has(timeline);
    for (const { timeline, startedAtMs } of groupPeriods(periodsOf(database, own), hasWal)) {
      const branch = { ...(await readHistory(database, timeline)), startedAtMs };
      const writer = writerOf(recorded, timeline);
      const isOwn = writer === clusterTag(clusterId);
      branches.push({ ...branch, writer, rival: isOwn ? undefined : rivalOf(recorded, branch) });
      newestTimeline = Math.max(newestTimeline, timeline);
    }
    databases.push(database);
    catalog = entry ?? catalog;
  }
  const historyOf = async (timeline: number) => {
    const database = databases.findLast(({ segments }) => segments.has(timeline));
    return database && readHistory(database, timeline);
  };
  return { databases, branches, newestTimeline, catalog, foreignTimelines, historyOf };
}

function storedDatabase(
  info: DatabaseInfo,
  files: readonly ArchivedFile[],
  entry: CatalogEntry | null,
): StoredDatabase {
  const segmentBytes = entry?.segmentBytes ?? inferSegmentBytes(info);
  const segments = new Map<number, Map<number, number>>();
  for (const { name, atMs } of files) {
    if (!/^[0-9A-F]{24}-[0-9a-f]{40}(\.(gz|zst|lz4|bz2))?$/.test(name)) continue;
    const ofTimeline = segments.get(timelineOf(name)) ?? new Map<number, number>();
    segments.set(timelineOf(name), ofTimeline.set(Number(segmentOf(name, BigInt(segmentBytes))), atMs));
  }
  const backups = info.backups.map(({ firstSegment: _, ...backup }) => backup);
  const damagedWal = recordedDamage(files);
  return { ...info, backups, segments, segmentBytes, damagedWal, superuser: entry?.superuser ?? "postgres" };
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
function periodsOf({ segments }: StoredDatabase, files: readonly ArchivedFile[]): Period[] {
  const recorded = recordedPeriods(files);
  const others = [...segments].filter(([timeline]) => !recorded.some((period) => period.timeline === timeline));
  const estimated = others.map(([timeline, times]) => {
    const history = files.find(({ name }) => name === `${timelineName(timeline)}.history`);
    return {
      timeline,
      startedAtMs: history?.atMs ?? [...times.values()].reduce((a, b) => Math.min(a, b)),
      branch: null,
    };
  });
  return [...recorded, ...estimated];
}
