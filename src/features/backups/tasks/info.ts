/** The result of `pgbackrest info`. */
import * as v from "valibot";
import { timelineOf } from "../../../postgres/formats/wal-chain.js";
import { isSftp, type Repository, readConfig } from "../adapters/config-file.js";
import type { BackupSet } from "../state/contents.js";
import { backupKinds } from "../state/record.js";
import { failure, pgbackrest, type RunOptions } from "./pgbackrest.js";

/** The annotation that names the job which took a backup. */
export const jobAnnotation = "pg_replica-job";
/** The annotation with a sentence about the databases that a backup may have wrong. */
export const doubtAnnotation = "pg_replica-doubt";
/** The annotation with the architecture of the machine that took a backup. */
export const architectureAnnotation = "pg_replica-architecture";

export interface DatabaseIdentity {
  readonly archiveId: string;
  readonly major: number;
  readonly systemIdentifier: string;
  /** The highest name of a segment in its archive. */
  readonly lastSegment: string | null;
}

export interface DatabaseInfo extends DatabaseIdentity {
  /** Oldest first. */
  readonly backups: ReadonlyArray<BackupSet & { readonly firstSegment: string }>;
  /** See `StoredDatabase`. */
  readonly damaged: readonly string[];
  readonly incomplete: readonly string[];
  readonly doubts: ReadonlyMap<string, string>;
  readonly architectures: ReadonlyMap<string, string>;
}

const status = v.object({ code: v.number(), message: v.string() });
const stanzaSchema = v.object({
  db: v.array(v.object({ id: v.number(), version: v.string(), "system-id": v.string() })),
  archive: v.optional(v.array(v.object({ id: v.string(), max: v.nullable(v.string()) })), []),
  repo: v.array(v.object({ status })),
  backup: v.array(
    v.object({
      label: v.string(),
      type: v.picklist(backupKinds),
      database: v.object({ id: v.number() }),
      archive: v.object({ start: v.nullable(v.string()) }),
      lsn: v.optional(v.object({ start: v.string(), stop: v.string() })),
      timestamp: v.object({ stop: v.number() }),
      info: v.object({ size: v.number(), repository: v.object({ delta: v.number() }) }),
      reference: v.nullish(v.array(v.string()), []),
      error: v.nullish(v.boolean()),
      annotation: v.optional(v.record(v.string(), v.string())),
    }),
  ),
});

/** Any other status means that the stanza is usable, has no backups or does not exist. */
const unreadableStatus = 99;

/** OpenSSH drops connections at random once ten are logging in, and other commands may be running. */
function parallelListings(repository: Repository): number {
  return isSftp(repository) ? 3 : 8;
}

/** The names in the stanza's directory of backups, or in one backup. */
export async function listBackupDirectory(
  repository: Repository,
  label: string | null,
  run?: RunOptions,
): Promise<string[]> {
  const path = ["backup", readConfig(repository).stanza, label ?? []].flat().join("/");
  return (await pgbackrest(repository, ["repo-ls", path], run)).split("\n");
}

/**
 * Those of `labels` that have a manifest, which is how pgBackRest tells a complete backup when it changes the repository.
 * @param ifUnreadable what to do about a backup whose directory cannot be listed
 */
export async function completeBackups(
  repository: Repository,
  labels: readonly string[],
  ifUnreadable: "fail" | "include",
  run?: RunOptions,
): Promise<string[]> {
  const hasManifest = (label: string): Promise<boolean> =>
    listBackupDirectory(repository, label, run).then(
      (names) => names.includes("backup.manifest"),
      async (error: unknown) => {
        if (ifUnreadable === "fail") throw error;
        // This throws if the fault is that of the whole repository.
        return (await listBackupDirectory(repository, null, run)).includes(label);
      },
    );
  const complete: string[] = [];
  const size = parallelListings(repository);
  for (let start = 0; start < labels.length; start += size) {
    const batch = labels.slice(start, start + size);
    const found = await Promise.all(batch.map(hasManifest));
    complete.push(...batch.filter((_, index) => found[index]));
  }
  return complete;
}

export interface Index {
  readonly databases: Array<DatabaseIdentity & { readonly id: number }>;
  readonly listed: v.InferOutput<typeof stanzaSchema>["backup"];
}

/** What `pgbackrest info` says. @throws BackupError */
export async function readIndex(repository: Repository, run?: RunOptions): Promise<Index> {
  const text = await pgbackrest(repository, ["info", "--output=json"], run);
  // A system identifier does not fit into a JavaScript number, and an error can quote a file's bytes without escapes.
  const json = text.replace(/("system-id":)(\d+)/g, '$1"$2"').replace(/\p{Cc}/gu, " ");
  const [stanza] = v.parse(v.array(stanzaSchema), JSON.parse(json));
  const problem = stanza?.repo.find(({ status }) => status.code === unreadableStatus)?.status.message;
  if (problem !== undefined) throw failure(repository, "could not read the repository", problem);
  const databases = (stanza?.db ?? []).map(({ id, version, "system-id": systemIdentifier }) => ({
    id,
    archiveId: `${version}-${id}`,
    major: Number.parseInt(version, 10),
    systemIdentifier,
    lastSegment: stanza?.archive.find((archive) => archive.id === `${version}-${id}`)?.max ?? null,
  }));
  return { databases: databases.sort((a, b) => a.id - b.id), listed: stanza?.backup ?? [] };
}

/** Returns the stanza's databases, oldest first, or none if there is no such stanza. @throws BackupError */
export async function readDatabases(repository: Repository, run?: RunOptions): Promise<DatabaseIdentity[]> {
  return (await readIndex(repository, run)).databases;
}

/** As `readDatabases`, with their backups. This runs one command for each backup. @throws BackupError */
export async function readInfo(repository: Repository, run?: RunOptions): Promise<DatabaseInfo[]> {
  return withBackups(repository, await readIndex(repository, run), run);
}

/** Adds the backups to their databases. This runs one command for each. @throws BackupError */
export async function withBackups(repository: Repository, index: Index, run?: RunOptions): Promise<DatabaseInfo[]> {
  // The index still has the backups that a bucket's lifecycle rule has removed.
  const labels = [...new Set(index.listed.flatMap(({ label, reference }) => [label, ...reference]))];
  const present = new Set(await completeBackups(repository, labels, "include", run));
  const isWhole = ({ label, reference }: Index["listed"][number]) =>
    [label, ...reference].every((needed) => present.has(needed));
  return describeIndex(index, index.listed.filter(isWhole));
}

/** @param whole the backups that have their files */
export function describeIndex({ databases, listed }: Index, whole = listed): DatabaseInfo[] {
  const byLabel = (id: number, name: string) =>
    new Map(
      whole.flatMap(({ database, label, annotation }) => {
        const value = annotation?.[name];
        return database.id === id && value !== undefined ? [[label, value]] : [];
      }),
    );
  return databases.map(({ id, ...identity }) => ({
    ...identity,
    damaged: whole.flatMap(({ database, error, label }) => (database.id === id && error ? label : [])),
    incomplete: listed.flatMap((backup) => (backup.database.id === id && !whole.includes(backup) ? backup.label : [])),
    doubts: byLabel(id, doubtAnnotation),
    architectures: byLabel(id, architectureAnnotation),
    backups: whole.flatMap(({ label, type, database, archive, lsn, timestamp, info, annotation }) => {
      // A backup of a stopped server has no place in the WAL.
      if (database.id !== id || archive.start === null || lsn === undefined) return [];
      return {
        label,
        kind: type,
        timeline: timelineOf(archive.start),
        startLsn: lsn.start,
        stopLsn: lsn.stop,
        stoppedAtMs: (timestamp.stop + 1) * 1000,
        bytes: info.size,
        storedBytes: info.repository.delta,
        job: annotation?.[jobAnnotation] ?? null,
        firstSegment: archive.start,
      };
    }),
  }));
}
