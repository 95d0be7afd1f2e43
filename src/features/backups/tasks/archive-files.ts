/**
 * Lists, reads and writes the files in a repository's archive. pgBackRest archives a file of any name, encrypts it like the
 * WAL, and lets it be replaced unless it is a segment. That is how pg_replica's own small files get there.
 */

import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { removeTree } from "../../../storage/deletion.js";
import { type Repository, readConfig, renderConfig } from "../adapters/config-file.js";
import type { RepositorySettings } from "../state/repository.js";
import { pgbackrest, type RunOptions } from "./pgbackrest.js";

export interface ArchivedFile {
  readonly name: string;
  readonly atMs: number;
}

function pathOf(repository: Repository, archiveId: string): string {
  return `archive/${readConfig(repository).stanza}/${archiveId}`;
}

/**
 * Returns the files and directories. A directory's time is 0.
 * @param recurse whether to include the segments, which are in the directories
 */
export async function listArchive(
  repository: Repository,
  archiveId: string,
  { recurse, ...run }: RunOptions & { readonly recurse: boolean },
): Promise<ArchivedFile[]> {
  const args = ["repo-ls", "--output=json", ...(recurse ? ["--recurse"] : []), pathOf(repository, archiveId)];
  const entries: Record<string, { time?: number }> = JSON.parse(await pgbackrest(repository, args, run));
  return Object.entries(entries).flatMap(([path, { time = 0 }]) =>
    path === "." ? [] : [{ name: basename(path), atMs: time * 1000 }],
  );
}

/** Not for segments, which are compressed. */
export function readArchived(
  repository: Repository,
  archiveId: string,
  name: string,
  run?: RunOptions,
): Promise<string> {
  return pgbackrest(repository, ["repo-get", `${pathOf(repository, archiveId)}/${name}`], run);
}

/** As `readArchived`, but returns "" if there is no such file. */
export function readIfArchived(
  repository: Repository,
  archiveId: string,
  name: string,
  run?: RunOptions,
): Promise<string> {
  return pgbackrest(repository, ["repo-get", "--ignore-missing", `${pathOf(repository, archiveId)}/${name}`], run);
}

/** Writes to the archive of the newest database, which must be the one in the configured data directory. */
export function writeArchived(repository: Repository, name: string, text: string, run?: RunOptions): Promise<void> {
  return withScratch(async (directory) => {
    await writeFile(join(directory, name), text);
    await pgbackrest(repository, ["archive-push", join(directory, name)], run);
  });
}

/** Calls `use` with a private temporary directory. */
export async function withScratch<T>(use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-"));
  try {
    return await use(directory);
  } finally {
    await removeTree(directory, "own");
  }
}

/** Reaches a repository that this machine has no configuration file for. */
export function withRepository<T>(
  settings: RepositorySettings,
  pgdata: string,
  use: (repository: Repository) => Promise<T>,
): Promise<T> {
  return withScratch(async (directory) => {
    const configFile = join(directory, "pgbackrest.conf");
    await writeFile(configFile, renderConfig(settings, { pgdata }, directory), { mode: 0o600 });
    return use({ configFile });
  });
}
