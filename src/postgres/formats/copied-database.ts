/**
 * Finds the databases that a base backup may replay wrongly. CREATE DATABASE and ALTER DATABASE SET TABLESPACE can
 * log only that a directory was copied. Replay then copies it as the backup has it, with any later changes, or finds it gone.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "../../control/values/lsn.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { readControlFile } from "./control-file.js";
import { LineagePages, type Pages, visitRecords } from "./record-scan.js";
import { startOfBackupLabel, timelineName, timelineOf, type WalRange } from "./wal-chain.js";
import {
  copiedDatabase,
  createdOrDroppedDatabase,
  databaseManager,
  endsBackup,
  kindOf,
  mayChangeDatabase,
} from "./wal-record.js";

/** @param backup a base backup that has not been started. Only the WAL that it contains is read. */
export async function doubtfulInDirectory(backup: string): Promise<number[]> {
  const label = readFileIfThere(join(backup, "backup_label")) ?? "";
  const startLsn = startOfBackupLabel(label);
  const directory = join(backup, "pg_wal");
  if (startLsn === null || !existsSync(directory)) return [];
  const timeline = readdirSync(directory).reduce((newest, name) => Math.max(newest, timelineOf(name)), 1);
  const history = readFileIfThere(join(directory, `${timelineName(timeline)}.history`)) ?? "";
  const control = readControlFile(backup);
  // No record marks the end of a standby's backup.
  const endLsn = /^BACKUP FROM: standby$/m.test(label) ? parseLsn(control.minRecoveryPoint) - 1n : 2n ** 64n;
  return doubtfulInWal(new LineagePages(backup, control, { timeline, history }), { startLsn, endLsn });
}

/**
 * Returns the OIDs of the databases that were moved during a backup, or copied from a database that then changed.
 * @param range begins with the backup, and is read up to the backup's end
 * @param of a rewind needs the whole range, even if a backup began at the same checkpoint
 */
export async function doubtfulInWal(
  pages: Pages,
  range: Pick<WalRange, "startLsn" | "endLsn">,
  of: "backup" | "rewind" = "backup",
): Promise<number[]> {
  const search = async (lastManager: number) => {
    const copies = new Copies();
    let hasEnded = false;
    const visit = (record: DataView) => {
      hasEnded ||= of === "backup" && endsBackup(record, range.startLsn);
      if (!hasEnded) copies.visit(record);
    };
    await visitRecords(pages, range, { lastManager, visit, isDone: () => hasEnded });
    return copies;
  };
  // Most backups have no such copy, and the search for one skips nearly all records.
  return (await search(databaseManager)).hasAny ? [...(await search(0xff)).doubtful] : [];
}

/** The copies that are left after some records. One that has been dropped does no harm, whatever replay has put in it. */
class Copies {
  readonly doubtful = new Set<number>();
  /** By their source, as long as that is unchanged. */
  readonly #right = new Map<number, Set<number>>();
  /** The next drop of such a database only removes its old directory. */
  readonly #moving = new Set<number>();

  get hasAny(): boolean {
    return this.doubtful.size > 0 || this.#right.size > 0;
  }

  visit(record: DataView): void {
    for (const source of this.#right.keys()) if (mayChangeDatabase(record, source)) this.#doubtCopiesOf(source);
    const database = createdOrDroppedDatabase(record);
    if (database === null) return;
    if (kindOf(record) === "copy-database") this.#add(database, copiedDatabase(record));
    else if (!this.#moving.delete(database)) this.#forget(database);
  }

  #add(copy: number, source: number): void {
    if (copy === source) this.#moving.add(copy);
    if (copy === source || this.doubtful.has(source)) this.doubtful.add(copy);
    else this.#right.getOrInsertComputed(source, () => new Set()).add(copy);
  }

  #doubtCopiesOf(source: number): void {
    const copies = this.#right.get(source) ?? [];
    this.#right.delete(source);
    for (const copy of copies) {
      this.doubtful.add(copy);
      this.#doubtCopiesOf(copy);
    }
  }

  #forget(copy: number): void {
    this.doubtful.delete(copy);
    for (const [source, copies] of this.#right) {
      if (copies.delete(copy) && copies.size === 0) this.#right.delete(source);
    }
  }
}
