/**
 * Decides whether a change of primary would lose unlogged data. Every restart asks here, and keeps the primary on its node
 * if it would. Data is a table with rows, or a sequence that belongs to no unlogged table. An empty table is not data, even
 * with a sequence.
 */
import type {
  UnloggedCatalog,
  UnloggedFile,
  UnloggedRelation,
  UnloggedSurvey,
} from "../../postgres/server/unlogged.js";
import type { LocalServer } from "../../postgres/types.js";
import type { Postmaster } from "../environment.js";
import { type Clock, withTimeout } from "../runtime/clock.js";

/** Enough for about a million files, and shorter than the timeout of a request between agents. */
export const scanTimeoutMs = 5000;
/** How many tables a message names. */
const namedTables = 5;

export interface UnloggedSources {
  readonly postmaster: Pick<Postmaster, "unloggedFiles">;
  readonly server: Pick<LocalServer, "describeUnlogged">;
}

/** Examines a running primary. It connects only to databases that may have data, until it has enough names for a message. */
export async function surveyUnlogged(sources: UnloggedSources): Promise<UnloggedSurvey> {
  const files = await sources.postmaster.unloggedFiles();
  const catalog = new Map<string, UnloggedRelation>();
  let found = 0;
  for (const [databaseOid, group] of Map.groupBy(dataAmong(files, catalog), (file) => file.databaseOid)) {
    if (found >= namedTables) break;
    const paths = group.map(({ path }) => path);
    const relations = await sources.server.describeUnlogged(databaseOid, paths).catch(() => []);
    for (const relation of relations) catalog.set(relation.path, relation);
    found += dataAmong(group, catalog).length;
  }
  return { hasRelations: files.length > 0, data: dataAmong(files, catalog), catalog };
}

export function dataAmong(files: readonly UnloggedFile[], catalog: UnloggedCatalog): UnloggedFile[] {
  return files.filter(({ path, bytes }) => bytes > 0 && catalog.get(path)?.isOwnedSequence !== true);
}

export function totalBytes(files: readonly UnloggedFile[]): number {
  return files.reduce((total, { bytes }) => total + bytes, 0);
}

/** Lists the largest tables that have a name, and then the files of others. */
export function listTables(data: readonly UnloggedFile[], catalog: UnloggedCatalog): string {
  const isNamed = ({ path }: UnloggedFile) => Number(catalog.has(path));
  const sorted = data.toSorted((a, b) => isNamed(b) - isNamed(a) || b.bytes - a.bytes);
  const names = [...new Set(sorted.map(({ path }) => catalog.get(path)?.name ?? `file "${path}"`))];
  return names.slice(0, namedTables).join(", ") + (names.length > namedTables ? " and others" : "");
}

/**
 * Returns null if the measurement fails or comes late. Callers then assume data, because a needless restart in place only
 * takes longer.
 */
export async function ifMeasuredInTime<T>(clock: Clock, measured: Promise<T>): Promise<T | null> {
  const settled = measured.catch(() => null);
  return (await withTimeout(clock, scanTimeoutMs, settled)) ?? null;
}

/**
 * Returns a warning, or null if there is known to be no data.
 * @param survey that of the primary, `node`; null if it is unknown
 */
export function unloggedLoss(node: string, survey: UnloggedSurvey | null): string | null {
  const tables = `unlogged tables and sequences on node "${node}"`;
  if (survey === null) return `warning: could not measure the ${tables}, whose data is lost in a switchover`;
  const bytes = totalBytes(survey.data);
  if (bytes === 0) return null;
  const size = bytes < 10 * 2 ** 20 ? `${Math.ceil(bytes / 1024)} kB` : `${Math.round(bytes / 2 ** 20)} MB`;
  const names = listTables(survey.data, survey.catalog);
  return `warning: ${tables} hold ${size} of data, which is lost in a switchover: ${names}`;
}
