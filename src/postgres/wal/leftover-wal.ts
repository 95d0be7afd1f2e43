/**
 * The WAL that a former primary left in its archive queue. A standby would remove it, and so would a rejoin. `prepare` links it
 * into a directory of its own, which takes neither time nor space, and the agent archives it later (prepare/archive.ts).
 */

import { existsSync, linkSync, lstatSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { copyFile, open, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { fsyncDirectory, readFileIfThere, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import { errorCode } from "../../storage/errors.js";
import { isPostgresName, scratchPrefix } from "../directory/strays.js";
import { readControlFile } from "../formats/control-file.js";
import { isMountPoint, stagingPlace } from "../volumes/mounts.js";
import { writtenSegment } from "./diverged-wal.js";

export interface LeftoverRequest {
  /** Where the WAL begins that the primary has and archives, or null if there is no such primary. */
  readonly primaryFromLsn: Lsn | null;
  /** The timeline of this server, which is on that primary's history. */
  readonly timeline: number;
  readonly isPrimary: boolean;
  /** True to give up what cannot be archived at once. */
  readonly needsRoom: boolean;
  /** The file on which the last attempt failed, or "". This attempt begins with the file after it. */
  readonly failedOn: string;
}

export interface LeftoverResult {
  readonly archived: readonly string[];
  /** Given up. */
  readonly lost: readonly string[];
  /** Null if no file is left. */
  readonly failure: { readonly name: string; readonly text: string } | null;
}

/** @param onProgress called whenever a file has been copied or archived */
export type ArchiveLeftovers = (
  request: LeftoverRequest,
  signal: AbortSignal,
  onProgress: () => void,
) => Promise<LeftoverResult>;

/** The directory's name in each of its two possible places. Base backups and rewinds skip both names. */
const inDataDirectory = "pgsql_tmp.unarchived";
const onWalVolume = `${scratchPrefix}unarchived`;
const identifierFile = "system_identifier";

export class LeftoverWal {
  /** On the file system of pg_wal. */
  readonly path: string;
  readonly #pgdata: string;

  /** @param walDirectory the target of the link pg_wal, for a caller that may have moved the link away */
  constructor(pgdata: string, walDirectory: string | null = null) {
    const wal = join(pgdata, "pg_wal");
    const hasVolume = lstatSync(wal, { throwIfNoEntry: false })?.isSymbolicLink() === true || isMountPoint(wal);
    const volume = walDirectory ?? (hasVolume ? wal : null);
    this.path = volume === null ? join(stagingPlace(pgdata), inDataDirectory) : join(volume, onWalVolume);
    this.#pgdata = pgdata;
  }

  get exists(): boolean {
    return existsSync(this.path);
  }

  /** Oldest first. */
  names(): string[] {
    return this.exists ? readdirSync(this.path).filter(isPostgresName).sort() : [];
  }

  /** True if the files belong to the current database. After a major upgrade, the same names refer to other WAL. */
  get isOfThisDatabase(): boolean {
    return readFileIfThere(join(this.path, identifierFile)) === readControlFile(this.#pgdata).systemIdentifier;
  }

  /** Adds files of a stopped server's pg_wal. Can be interrupted and repeated. */
  async keep(names: readonly string[]): Promise<void> {
    if (!this.isOfThisDatabase) this.discard();
    const added = names.filter((name) => !existsSync(join(this.path, name)));
    if (added.length === 0) return;
    mkdirSync(this.path, { recursive: true, mode: 0o700 });
    replaceFileDurably(join(this.path, identifierFile), readControlFile(this.#pgdata).systemIdentifier);
    for (const name of added) {
      const original = join(this.#pgdata, "pg_wal", name);
      try {
        linkSync(original, join(this.path, name));
      } catch (error) {
        if (!["EXDEV", "EPERM", "ENOTSUP", "ENOSYS"].includes(errorCode(error) ?? "")) throw error;
        await this.#copy(original, name, async () => true);
      }
    }
    fsyncDirectory(this.path);
    fsyncDirectory(join(this.path, ".."));
  }

  /** The size of a file that is still linked to pg_wal, and otherwise 0. */
  sharedBytes(name: string): number {
    const { nlink, size } = statSync(join(this.path, name));
    return nlink > 1 ? size : 0;
  }

  /**
   * Replaces a link with a copy, because PostgreSQL renames old segments and overwrites them, from the first page on.
   * @returns false if that has already begun
   */
  async detach(name: string): Promise<boolean> {
    const isIntact = async () => !/^\w{24}(\.partial)?$/.test(name) || (await writtenSegment(this.path, name)) !== null;
    return this.sharedBytes(name) === 0 ? isIntact() : this.#copy(join(this.path, name), name, isIntact);
  }

  async #copy(from: string, name: string, isValid: () => Promise<boolean>): Promise<boolean> {
    const temporary = join(this.path, "copy.tmp");
    try {
      await copyFile(from, temporary);
      if (!(await isValid())) return false;
      const file = await open(temporary);
      await file.sync().finally(() => file.close());
      await rename(temporary, join(this.path, name));
      return true;
    } finally {
      await rm(temporary, { force: true });
    }
  }

  remove(name: string): void {
    removeFileSync(join(this.path, name));
  }

  /** Returns the names of the files that were left. */
  discard(): string[] {
    const names = this.names();
    removeTreeSync(this.path, "limit");
    return names;
  }
}
