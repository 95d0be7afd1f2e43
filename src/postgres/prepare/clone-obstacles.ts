/** Finds the entries of a local data directory that would make a base backup of it fail. */
import { constants } from "node:fs";
import { access, readdir } from "node:fs/promises";
import { join } from "node:path";
import { errorCode } from "../../storage/errors.js";
import { readText } from "../../storage/limited-read.js";
import { entriesSync } from "../../storage/walk.js";

export interface CloneObstacle {
  /** Relative to the data directory. */
  readonly path: string;
  /** Completes the sentence that begins with the path, as in "is not readable by the server's user". */
  readonly cause: string;
}

/** A base backup leaves out these files and the contents of these directories. */
const excludedNames: ReadonlySet<string> = new Set([
  "backup_label",
  "backup_manifest",
  "current_logfiles.tmp",
  "pg_dynshmem",
  "pg_notify",
  "pg_replslot",
  "pg_serial",
  "pg_snapshots",
  "pg_stat_tmp",
  "pg_subtrans",
  "postgresql.auto.conf.tmp",
  "postmaster.opts",
  "postmaster.pid",
  "tablespace_map",
]);

/** Whether a base backup reads this entry, given that it reads the parent directory. */
export function isReadByBaseBackup(path: string): boolean {
  const name = path.slice(path.lastIndexOf("/") + 1);
  return path !== "pg_wal" && !excludedNames.has(name) && !/^(pgsql_tmp|pg_internal\.init)/.test(name);
}

const maxTarNameBytes = 99;

/** Returns why the tar format of a base backup cannot hold this path, or null if it can. */
function tarNameProblem(path: string): string | null {
  // Each tablespace is sent as an archive of its own.
  const isTooLong = Buffer.byteLength(path.replace(/^pg_tblspc\/\d+\//, "")) > maxTarNameBytes;
  return isTooLong ? `has a path longer than ${maxTarNameBytes} bytes, the limit of a base backup` : null;
}

const databaseDirectory = /^(global|(base|pg_tblspc\/\d+\/PG_\d+_\d+)\/\d+)$/;
const relationFile = /^(t\d+_)?\d+(_fsm|_vm|_init)?(\.\d+)?$/;

/**
 * Lists up to `limit` entries, sorted by path. Must run as the server's user; the server may be running.
 *
 * Relation files are not checked individually, because the server created them and there can be millions. Reading
 * their names blocks, which is several times as fast, so the agent calls this only through a task.
 */
export async function findCloneObstacles(pgdata: string, limit = 20): Promise<CloneObstacle[]> {
  const found: CloneObstacle[] = [];

  async function attempt(path: string, read: (absolute: string) => Promise<void>): Promise<void> {
    try {
      await read(join(pgdata, path));
    } catch (error) {
      const code = errorCode(error);
      // The server removes files at any time, and a base backup allows for that.
      if (code === "ENOENT") return;
      const cause = code === "EACCES" ? "is not readable by the server's user" : `cannot be read (${code ?? error})`;
      found.push({ path, cause });
    }
  }

  function scan(directory: string): Promise<void> {
    return attempt(directory, async (absolute) => {
      const holdsRelations = databaseDirectory.test(directory);
      for (const entry of entriesSync(absolute)) {
        if (found.length >= limit) return;
        if (holdsRelations && relationFile.test(entry.name)) continue;
        const path = join(directory, entry.name);
        if (directory === "pg_tblspc" && entry.isSymbolicLink()) await scanTablespace(path);
        // Sockets, pipes and other links are skipped with a warning.
        if (!(entry.isFile() || entry.isDirectory()) || !isReadByBaseBackup(path)) continue;
        const cause = tarNameProblem(path);
        if (cause !== null) found.push({ path, cause });
        else if (entry.isDirectory()) await scan(path);
        else await attempt(path, (file) => access(file, constants.R_OK));
      }
    });
  }

  /** Only the directory of this major version is copied. */
  function scanTablespace(link: string): Promise<void> {
    return attempt(link, async (absolute) => {
      const major = (await readText(join(pgdata, "PG_VERSION"))).trim();
      for (const name of await readdir(absolute)) if (name.startsWith(`PG_${major}_`)) await scan(join(link, name));
    });
  }

  await scan(".");
  return found.sort((a, b) => (a.path < b.path ? -1 : 1));
}
