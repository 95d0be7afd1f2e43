/**
 * Checks for a first node that is set up without an operator, as in a container. Its options may be months old by the time
 * that all volumes are lost, and only the repository knows what has happened since.
 */
import { createHash } from "node:crypto";
import { CliError } from "../../../cli/errors.js";
import type { SetupFlags } from "../../../cli/setup/flags.js";
import { readSettings } from "../../backups/cli/settings.js";
import { describeTarget } from "../../backups/state/target.js";
import { listArchive, withRepository, writeArchived } from "../../backups/tasks/archive-files.js";
import { readDatabases, readInfo } from "../../backups/tasks/info.js";
import { requireAnswer } from "../../backups/tasks/pgbackrest.js";
import type { RestoreRequest } from "./setup.js";

/** @throws CliError, or BackupError if the repository cannot be read */
export async function requireNoBackups(flags: SetupFlags, pgdata: string): Promise<void> {
  const settings = await readSettings(flags);
  if (settings === null) throw new CliError("bad-usage", "PG_REPLICA_REPOSITORY requires --repo");
  const databases = await withRepository(settings, pgdata, async (repository) => {
    await requireAnswer(repository);
    return readInfo(repository);
  });
  if (databases.every(({ backups, incomplete = [] }) => backups.length + incomplete.length === 0)) return;
  throw new CliError(
    "has-archive",
    `not creating an empty database, because stanza "${settings.stanza}" in ${settings.location} has backups`,
    "To restore them, set PG_REPLICA_RESTORE, or backup.restore and backup.replaceOriginal in the Helm chart. To start empty, use another repository or --stanza.",
  );
}

/** The file in the archive that marks the target as used. Null if using it again would skip no commits in this repository. */
function markName({ target, timeline, backup, continuesBackups }: RestoreRequest): string | null {
  if (!continuesBackups || (target.kind === "latest" && timeline === undefined)) return null;
  const digest = createHash("sha256").update(JSON.stringify([target, timeline, backup]));
  return `pg_replica.restored-${digest.digest("hex").slice(0, 16)}`;
}

/** @throws CliError */
export async function requireUnusedTarget(request: RestoreRequest, pgdata: string): Promise<void> {
  const mark = markName(request);
  if (mark === null) return;
  const files = await withRepository(request.settings, pgdata, async (repository) => {
    await requireAnswer(repository);
    const newest = (await readDatabases(repository)).at(-1);
    return newest === undefined ? [] : listArchive(repository, newest.archiveId, { recurse: false });
  });
  if (!files.some(({ name }) => name === mark)) return;
  throw new CliError(
    "bad-target",
    `a cluster was already restored to ${describeTarget(request.target)}, and doing so again would discard its commits`,
    'Restore to "latest" (backup.restoreTo in the Helm chart), without --timeline. "pg_replica restore --to" can then go back.',
  );
}

export async function markTargetUsed(request: RestoreRequest, pgdata: string): Promise<void> {
  const mark = markName(request);
  if (mark === null) return;
  const text = `${describeTarget(request.target)}\n`;
  await withRepository(request.settings, pgdata, (repository) => writeArchived(repository, mark, text));
}
