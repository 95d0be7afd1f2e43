/**
 * Detects a base backup that would replay the copy of a database wrongly. CREATE DATABASE and ALTER DATABASE SET TABLESPACE can
 * log only that a directory was copied. Replay then copies it as the backup has it, with any later changes, or finds it gone.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { readFileIfThere } from "../../storage/durable-file.js";
import { readControlFile } from "./control-file.js";
import { LineagePages, type Pages, visitRecords } from "./record-scan.js";
import { startOfBackupLabel, timelineName, timelineOf } from "./wal-chain.js";
import { copiedDatabase, databaseManager, kindOf, mayChangeDatabase } from "./wal-record.js";

/** @param backup a directory that pg_basebackup has filled, with its WAL */
export async function hasChangedAfterCopy(backup: string): Promise<boolean> {
  const startLsn = startOfBackupLabel(readFileIfThere(join(backup, "backup_label")) ?? "");
  if (startLsn === null) return false;
  const directory = join(backup, "pg_wal");
  const timeline = readdirSync(directory).reduce((newest, name) => Math.max(newest, timelineOf(name)), 1);
  const history = readFileIfThere(join(directory, `${timelineName(timeline)}.history`)) ?? "";
  const pages = new LineagePages(backup, readControlFile(backup), { timeline, history });
  return changesAfterCopy(pages, { startLsn, endLsn: 2n ** 64n });
}

/** @param range the WAL that was written during a backup */
export async function changesAfterCopy(
  pages: Pages,
  range: { readonly startLsn: bigint; readonly endLsn: bigint },
): Promise<boolean> {
  const search = async (lastManager: number) => {
    const copied = new Set<number>();
    let hasChanged = false;
    const visit = (record: DataView) => {
      if (kindOf(record) === "copy-database") copied.add(copiedDatabase(record));
      for (const database of copied) hasChanged ||= mayChangeDatabase(record, database);
    };
    await visitRecords(pages, range, { lastManager, visit });
    return { hasCopy: copied.size > 0, hasChanged };
  };
  // Most backups have no such copy, and the search for one skips nearly all records.
  return (await search(databaseManager)).hasCopy && (await search(0xff)).hasChanged;
}
