/**
 * What the cluster records in the repository, so that it can be rebuilt from there alone. Each timeline has one file, which
 * only that timeline's primary writes. Its name holds the period, so that one listing gives all of them.
 */
import * as v from "valibot";
import { normalizeLsn } from "../../../control/values/lsn.js";
import { timelineName } from "../../../postgres/formats/wal-chain.js";
import type { Repository } from "../adapters/config-file.js";
import type { Period, WalDamage } from "../state/contents.js";
import { BackupError } from "../state/errors.js";
import { type ArchivedFile, readArchived, writeArchived } from "./archive-files.js";
import type { RunOptions } from "./pgbackrest.js";

const entrySchema = v.object({
  clusterId: v.string(),
  segmentBytes: v.number(),
  superuser: v.string(),
  /** The cluster configuration. */
  document: v.unknown(),
});
export type CatalogEntry = v.InferOutput<typeof entrySchema>;

export function catalogName({ timeline, startedAtMs, branch }: Period): string {
  return `pg_replica-${timelineName(timeline)}-${Math.floor(startedAtMs)}-${branch}.json`;
}

/** Oldest first. */
export function recordedPeriods(files: readonly ArchivedFile[]): Period[] {
  const periods = files.flatMap(({ name }) => {
    const [, timeline, startedAtMs, branch] = /^pg_replica-([0-9A-F]{8})-(\d+)-(\w+)\.json$/.exec(name) ?? [];
    if (timeline === undefined || branch === undefined) return [];
    return [{ timeline: Number.parseInt(timeline, 16), startedAtMs: Number(startedAtMs), branch }];
  });
  return periods.sort((a, b) => a.timeline - b.timeline);
}

export function damageName({ timeline, lsn }: WalDamage): string {
  return `pg_replica-${timelineName(timeline)}-${lsn.replace("/", "_")}.damaged`;
}

/** A listing of the archive would not show the damage, and `backup list` must know of it without the cluster. */
export function recordDamage(repository: Repository, damage: WalDamage, run?: RunOptions): Promise<void> {
  return writeArchived(repository, damageName(damage), `The WAL after ${damage.lsn} may be damaged.\n`, run);
}

export function recordedDamage(files: readonly ArchivedFile[]): WalDamage[] {
  return files.flatMap(({ name }) => {
    const [, timeline, high, low] =
      /^pg_replica-([0-9A-F]{8})-([0-9A-F]{1,8})_([0-9A-F]{1,8})\.damaged$/.exec(name) ?? [];
    if (timeline === undefined) return [];
    return [{ timeline: Number.parseInt(timeline, 16), lsn: normalizeLsn(`${high}/${low}`) }];
  });
}

/** Returns null if no cluster has used this archive. */
export async function readNewestEntry(
  repository: Repository,
  archiveId: string,
  files: readonly ArchivedFile[],
  run?: RunOptions,
): Promise<CatalogEntry | null> {
  const newest = recordedPeriods(files).at(-1);
  if (newest === undefined) return null;
  const text = await readArchived(repository, archiveId, catalogName(newest), run);
  const entry = v.safeParse(v.pipe(v.string(), v.parseJson(), entrySchema), text);
  if (entry.success) return entry.output;
  throw new BackupError("bad-repository", `file "${catalogName(newest)}" in the archive is damaged`, "Remove it.");
}
