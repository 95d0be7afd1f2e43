/** The databases and tablespaces in one backup. */
import * as v from "valibot";
import type { Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import { earlierBackupHint, type RestorePlan } from "../state/plan.js";
import { doubtAnnotation } from "./info.js";
import { pgbackrest, type RunOptions } from "./pgbackrest.js";

export interface BackupObjects {
  readonly databases: readonly string[];
  /** Their original directories, by OID. */
  readonly tablespaces: Readonly<Record<string, string>>;
  /** True if pgBackRest found pages with invalid checksums. */
  readonly hasBadPages: boolean;
  /** A sentence about the databases that a restore may get wrong. */
  readonly doubt: string | undefined;
}

const backupSchema = v.object({
  annotation: v.optional(v.record(v.string(), v.string())),
  error: v.nullish(v.boolean(), false),
  "database-ref": v.nullish(v.array(v.object({ name: v.string() })), []),
  tablespace: v.nullish(v.array(v.object({ oid: v.number(), destination: v.string() })), []),
});
const infoSchema = v.pipe(v.string(), v.parseJson(), v.array(v.object({ backup: v.array(backupSchema) })));

/** @throws BackupError */
export async function objectsIn(
  repository: Repository,
  plan: RestorePlan,
  { signal }: RunOptions,
): Promise<BackupObjects> {
  const { label } = plan.backup;
  const text = await pgbackrest(repository, ["info", `--set=${label}`, "--output=json"], { signal });
  const backup = v.parse(infoSchema, text)[0]?.backup[0];
  // This command reports a failure in its output.
  if (backup === undefined) throw new BackupError("backup-failed", `could not read backup ${label}`, earlierBackupHint);
  return {
    databases: backup["database-ref"].map(({ name }) => name),
    tablespaces: Object.fromEntries(backup.tablespace.map(({ oid, destination }) => [oid, destination])),
    hasBadPages: backup.error,
    doubt: backup.annotation?.[doubtAnnotation],
  };
}
