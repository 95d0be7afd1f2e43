/** The files in pg_wal/archive_status: NAME.ready is queued for archiving, and NAME.done is not. */
import { existsSync, mkdirSync, readdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";

const isSegment = /^[0-9A-F]{24}$/;
const statusDirectory = (directory: string) => join(directory, "pg_wal", "archive_status");

/** The queued files in the archiver's order, with history files first. */
export function filesToArchive(directory: string): string[] {
  const notes = statusDirectory(directory);
  const names = (existsSync(notes) ? readdirSync(notes) : [])
    .filter((name) => name.endsWith(".ready"))
    .map((name) => name.slice(0, -".ready".length))
    // PostgreSQL removes orphaned status files by itself.
    .filter((name) => existsSync(join(directory, "pg_wal", name)))
    .sort();
  const isHistory = (name: string) => name.endsWith(".history");
  return [...names.filter(isHistory), ...names.filter((name) => !isHistory(name))];
}

/** Safe while the archiver is running. */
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
 * Marks WAL that was copied from another server as archived, as PostgreSQL does for streamed WAL. This node would
 * otherwise archive it again as primary, and a command that rejects existing files would block the archiver.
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

/** Does the same for one segment. */
export function leaveToItsSource(directory: string, name: string): void {
  replaceFileDurably(join(statusDirectory(directory), `${name}.done`), "");
}

export function describeFiles(names: readonly string[]): string {
  return names.length === 1 ? `1 WAL file (${names[0]})` : `${names.length} WAL files (${names[0]} to ${names.at(-1)})`;
}
