/** The result of `pgbackrest info`. */
import * as v from "valibot";
import type { BackupSet } from "../../control/backups/contents.js";
import { backupKinds } from "../../control/backups/record.js";
import { timelineOf } from "../prepare/wal-chain.js";
import type { Repository } from "./config-file.js";
import { failure, pgbackrest, type RunOptions } from "./pgbackrest.js";

/** The annotation that names the job which took a backup. */
export const jobAnnotation = "pg_replica-job";

export interface DatabaseInfo {
  readonly archiveId: string;
  readonly major: number;
  readonly systemIdentifier: string;
  /** Oldest first. */
  readonly backups: ReadonlyArray<BackupSet & { readonly firstSegment: string }>;
}

const status = v.object({ code: v.number(), message: v.string() });
const stanzaSchema = v.object({
  db: v.array(v.object({ id: v.number(), version: v.string(), "system-id": v.string() })),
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
      annotation: v.optional(v.record(v.string(), v.string())),
    }),
  ),
});

/** Any other status means that the stanza is usable, has no backups or does not exist. */
const unreadableStatus = 99;

/** Returns the stanza's databases, oldest first, or none if there is no such stanza. @throws BackupError */
export async function readInfo(
  repository: Repository,
  run?: RunOptions & { readonly isStrict?: boolean },
): Promise<DatabaseInfo[]> {
  const text = await pgbackrest(repository, ["info", "--output=json"], run);
  // A system identifier does not fit into a JavaScript number, and an error can quote a file's bytes without escapes.
  const json = text.replace(/("system-id":)(\d+)/g, '$1"$2"').replace(/\p{Cc}/gu, " ");
  const [stanza] = v.parse(v.array(stanzaSchema), JSON.parse(json));
  const problem = stanza?.repo.find(({ status }) => status.code === unreadableStatus)?.status.message;
  if (problem !== undefined) throw failure(repository, "could not read the repository", problem);
  return (stanza?.db ?? [])
    .toSorted((a, b) => a.id - b.id)
    .map(({ id, version, "system-id": systemIdentifier }) => ({
      archiveId: `${version}-${id}`,
      major: Number.parseInt(version, 10),
      systemIdentifier,
      backups: (stanza?.backup ?? []).flatMap(
        ({ label, type, database, archive, lsn, timestamp, info, annotation }) => {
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
        },
      ),
    }));
}
