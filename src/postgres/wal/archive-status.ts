/** PostgreSQL's notes in pg_wal/archive_status: NAME.ready waits for the archive, NAME.done needs nothing more. */
import { existsSync, mkdirSync, readdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";

const isSegment = /^[0-9A-F]{24}$/;
const statusDirectory = (directory: string) => join(directory, "pg_wal", "archive_status");

/** Files of pg_wal that wait for the archive, in the order in which PostgreSQL takes them: histories first. */
export function filesToArchive(directory: string): string[] {
  const notes = statusDirectory(directory);
  const names = (existsSync(notes) ? readdirSync(notes) : [])
    .filter((name) => name.endsWith(".ready"))
    .map((name) => name.slice(0, -".ready".length))
    // PostgreSQL removes a note without its file by itself.
    .filter((name) => existsSync(join(directory, "pg_wal", name)))
    .sort();
  const isHistory = (name: string) => name.endsWith(".history");
  return [...names.filter(isHistory), ...names.filter((name) => !isHistory(name))];
}

/** Also beside the archiver of a running server, which may have done so. */
export function noteArchived(directory: string, name: string): void {
  const notes = statusDirectory(directory);
  try {
    renameSync(join(notes, `${name}.ready`), join(notes, `${name}.done`));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
  fsyncDirectory(notes);
}

/**
 * WAL that was copied from another server is that one's to archive. PostgreSQL notes so what a standby streams, and
 * pg_basebackup all but the last segment. Without a note this node would archive it again when it is primary, which an
 * archive_command that overwrites nothing refuses for ever, and everything after it waits.
 */
export function leaveCopiedWalToItsSource(directory: string): void {
  const notes = statusDirectory(directory);
  mkdirSync(notes, { recursive: true, mode: 0o700 });
  const noted = new Set(readdirSync(notes));
  for (const name of readdirSync(join(directory, "pg_wal"))) {
    if (!isSegment.test(name) || noted.has(`${name}.done`) || noted.has(`${name}.ready`)) continue;
    leaveToItsSource(directory, name);
  }
}

/** The same of a single segment. */
export function leaveToItsSource(directory: string, name: string): void {
  replaceFileDurably(join(statusDirectory(directory), `${name}.done`), "");
}

export function describeFiles(names: readonly string[]): string {
  return names.length === 1 ? `1 WAL file (${names[0]})` : `${names.length} WAL files (${names[0]} to ${names.at(-1)})`;
}
