/**
 * The files in pg_wal/archive_status: NAME.ready is queued for archiving, and NAME.done is not.
 *
 * NAME.deferred is our own, and marks a file that is not archived but must not block the queue. PostgreSQL sees no status then,
 * so a primary's checkpoint queues the file instead of removing it.
 */
import { existsSync, mkdirSync, readdirSync, renameSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { fsyncDirectory, isMissing, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";

const isSegment = /^[0-9A-F]{24}$/;
const statusDirectory = (directory: string) => join(directory, "pg_wal", "archive_status");

/** The queued files in the archiver's order, with history files first. */
export function filesToArchive(directory: string): string[] {
  const notes = statusDirectory(directory);
  const queued = queuedIn(existsSync(notes) ? readdirSync(notes) : []);
  // PostgreSQL removes orphaned status files by itself.
  return queued.filter((name) => existsSync(join(directory, "pg_wal", name)));
}

/** The first queued file of a running server, or null. Does not block the agent if the volume stalls. */
export async function nextToArchive(directory: string): Promise<string | null> {
  return queuedIn(await readdir(statusDirectory(directory)))[0] ?? null;
}

function queuedIn(entries: readonly string[]): string[] {
  const names = entries
    .filter((name) => name.endsWith(".ready"))
    .map((name) => name.slice(0, -".ready".length))
    .sort();
  const isHistory = (name: string) => name.endsWith(".history");
  return [...names.filter(isHistory), ...names.filter((name) => !isHistory(name))];
}

type Status = "ready" | "done" | "deferred";

/** Returns false if the file does not have the status `from`. Safe while the archiver is running. */
export function changeStatus(directory: string, name: string, from: Status, to: Status): boolean {
  const path = join(statusDirectory(directory), name);
  try {
    renameSync(`${path}.${from}`, `${path}.${to}`);
    return true;
  } catch (error) {
    if (isMissing(error)) return false;
    throw error;
  }
}

export function noteArchived(directory: string, name: string): void {
  changeStatus(directory, name, "ready", "done");
  fsyncDirectory(statusDirectory(directory));
}

/** Marks queued and deferred files as archived. */
export function discardQueued(directory: string, isUnwanted: (name: string) => boolean): void {
  for (const entry of readdirSync(statusDirectory(directory))) {
    const [, name = "", status] = /^(.*)\.(ready|deferred)$/.exec(entry) ?? [];
    if (status !== undefined && isUnwanted(name)) changeStatus(directory, name, status as Status, "done");
  }
  fsyncDirectory(statusDirectory(directory));
}

/** Queues the deferred files. Returns the names of those that a checkpoint has queued and the archiver has archived since. */
export function requeueDeferred(directory: string): string[] {
  const notes = statusDirectory(directory);
  const entries = new Set(existsSync(notes) ? readdirSync(notes) : []);
  const deferred = [...entries].flatMap((entry) => /^(.*)\.deferred$/.exec(entry)?.[1] ?? []);
  const archived = new Set(
    deferred.filter((name) => entries.has(`${name}.done`) || !existsSync(join(directory, "pg_wal", name))),
  );
  for (const name of deferred) {
    if (archived.has(name)) removeFileSync(join(notes, `${name}.deferred`));
    else changeStatus(directory, name, "deferred", "ready");
  }
  return [...archived].filter((name) => entries.has(`${name}.done`));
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
