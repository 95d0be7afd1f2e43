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
import { copiedDatabase, createdOrDroppedDatabase, databaseManager, kindOf, mayChangeDatabase } from "./wal-record.js";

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
    const copies = new Copies();
    await visitRecords(pages, range, { lastManager, visit: (record) => copies.visit(record) });
    return copies;
  };
  // Most backups have no such copy, and the search for one skips nearly all records.
  return (await search(databaseManager)).hasAny && (await search(0xff)).hasWrongOne;
}

/** The copies that are left after some records. One that has been dropped does no harm, whatever replay has put in it. */
class Copies {
  /** By their source, as long as that is unchanged. */
  readonly #right = new Map<number, Set<number>>();
  readonly #wrong = new Set<number>();
  /** A move ends with the same record as DROP DATABASE, so it is never forgotten. */
  #hasMove = false;

  get hasAny(): boolean {
    return this.hasWrongOne || this.#right.size > 0;
  }

  get hasWrongOne(): boolean {
    return this.#hasMove || this.#wrong.size > 0;
  }

  visit(record: DataView): void {
    for (const [source, copies] of this.#right) {
      if (!mayChangeDatabase(record, source)) continue;
      for (const copy of copies) this.#wrong.add(copy);
      this.#right.delete(source);
    }
    const database = createdOrDroppedDatabase(record);
    if (database === null) return;
    if (kindOf(record) === "copy-database") this.#add(database, copiedDatabase(record));
    else this.#forget(database);
  }

  #add(copy: number, source: number): void {
    if (copy === source) this.#hasMove = true;
    else this.#right.set(source, (this.#right.get(source) ?? new Set<number>()).add(copy));
  }

  #forget(copy: number): void {
    this.#wrong.delete(copy);
    for (const [source, copies] of this.#right) {
      if (copies.delete(copy) && copies.size === 0) this.#right.delete(source);
    }
  }
}
