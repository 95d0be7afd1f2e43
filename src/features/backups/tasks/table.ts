/** The tasks of `BackupAccess`. */

import { join } from "node:path";
import type { TaskContext } from "../../../agent/adapters/tasks/features.js";
import { parseBoolean } from "../../../control/config/parameters.js";
import { readStartSettings } from "../../../postgres/config/start-settings.js";
import type { ArchiveSetting, ArchiveSettings, Listing, Probe, SyncRequest } from "../agent/access.js";
import type { BackupKind } from "../state/record.js";
import { configFileName, isOwnCommand } from "../state/shell-commands.js";
import { archiveNow } from "./archive-now.js";
import { takeBackup } from "./backup.js";
import { whyNoRepository } from "./clone.js";
import { listingOf, readContents } from "./contents.js";
import { type BackupNode, clusterIdOf, localDsn } from "./node.js";
import { requireAnswer, requireSupported } from "./pgbackrest.js";
import { probeRepository, surveyRepository } from "./probe.js";
import { checkRepository, syncRepository } from "./sync.js";
import { verifyBackup } from "./verify.js";

const repositoryOf = ({ server }: BackupNode) => ({ configFile: join(server.pgdata, configFileName) });

/** Passes on only whole percents. */
function following({ signal, progress }: TaskContext) {
  let last = -1;
  const onPercent = (percent: number) => {
    if (Math.floor(percent) !== last) progress(Math.floor(percent));
    last = Math.floor(percent);
  };
  return { signal, onPercent };
}

export const tasks = {
  whyNoRepository,
  archiveNow: (node: BackupNode) => archiveNow(localDsn(node)),
  checkRepository: (node: BackupNode, { signal }: TaskContext) => checkRepository(repositoryOf(node), node, signal),
  inspectArchiving,
  listBackups: async (node: BackupNode, { signal }: TaskContext): Promise<Listing> => {
    await requireAnswer(repositoryOf(node), undefined, { signal });
    return listingOf(await readContents(repositoryOf(node), { signal, clusterId: await clusterIdOf(node) }));
  },
  probeRepository: (input: BackupNode & Probe, { signal }: TaskContext) => probeRepository(input, input, signal),
  surveyRepository: (input: BackupNode & Pick<Probe, "settings">, { signal }: TaskContext) =>
    surveyRepository(input, input.settings, signal),
  syncRepository: (input: BackupNode & SyncRequest, { signal, progress }: TaskContext) =>
    syncRepository(repositoryOf(input), input, input, signal, () => progress(null)),
  takeBackup: (input: BackupNode & { kind: BackupKind; name: string }, context: TaskContext) =>
    takeBackup(repositoryOf(input), input, { ...input, ...following(context) }),
  verifyBackup: (input: BackupNode & { directory: string | null }, context: TaskContext) =>
    verifyBackup(repositoryOf(input), input, { ...input, ...following(context) }),
};

type OwnTasks = typeof tasks;

declare module "../../../agent/adapters/tasks/table.js" {
  interface Tasks extends OwnTasks {}
}

/** Reads the files, because a server that does not archive hides its archive_command. */
async function inspectArchiving({ server }: BackupNode): Promise<ArchiveSettings> {
  await requireSupported(Math.floor(server.versionNum / 10_000));
  const all = await readStartSettings(server);
  // The agent overrides restore_command there.
  const shared = await readStartSettings(server, new Map([[join(server.pgdata, "postgresql.auto.conf"), ""]]));
  const describe = (name: string, isOwn: (value: string) => boolean): ArchiveSetting => {
    const isManaged = name === "restore_command";
    const value = (all.values.get(name) || (isManaged ? shared.values.get(name) : "")) ?? "";
    const isUnset = ["", ":"].includes(value) || (!name.endsWith("_command") && parseBoolean(value) === false);
    const isLocal = !isManaged && (all.locations.get(name)?.includes("postgresql.auto.conf") ?? false);
    return { state: isUnset ? "unset" : isOwn(value) ? "own" : "other", isLocal };
  };
  return {
    archive_mode: describe("archive_mode", (value) => parseBoolean(value) === true),
    archive_command: describe("archive_command", isOwnCommand),
    archive_library: describe("archive_library", () => false),
    archive_timeout: describe("archive_timeout", () => false),
    restore_command: describe("restore_command", isOwnCommand),
  };
}
