/**
 * A standby's restore_command is in force only while its primary lacks WAL that it needs. The startup process runs the command
 * whenever streaming ends, and does nothing else until it exits. An archive that is slow, or that was on the failed host, would
 * therefore block promotion.
 */

import { statSync } from "node:fs";
import { dirname, join } from "node:path";
import { describeError } from "../../control/errors.js";
import { readFileIfThere, replaceFileDurably, restrictFile } from "../../storage/durable-file.js";
import type { FileSetting, SettingChanges } from "../access/types.js";
import { changeSettingsFile, isAutoConf, parseSettings, quoteSetting } from "../formats/config-file.js";
import { type ServerContext, valueInFiles } from "./configure.js";
import { type Configured, lastConfigFile, readSetting, writeIncludedSettings } from "./settings.js";

/** PostgreSQL 13 reads restore_command only at server start, where the extension clears it. */
export const firstWithReloadableArchive = 140_000;

/** A shell no-op that marks the command of a standby cluster's upstream, which must not become the node's own. */
export const upstreamArchivePrefix = ": pg_replica upstream; ";

export function readsUpstreamArchive(pgdata: string): boolean {
  const settings = parseSettings(readFileIfThere(join(pgdata, "postgresql.auto.conf")) ?? "");
  return settings.get("restore_command")?.startsWith(upstreamArchivePrefix) === true;
}

export function isArchiveConfigured(files: readonly FileSetting[]): boolean {
  return Boolean(valueInFiles(files, "restore_command"));
}

/**
 * Returns the changes that turn the archive off. They would overwrite a command that was set with ALTER SYSTEM, so that one is
 * first moved to pg_replica.conf, or to the data directory if that file is not writable. It may contain a password.
 */
export function leaveArchive(
  files: readonly FileSetting[],
  configFile: string,
  log: ServerContext["log"],
): SettingChanges {
  const own = files.findLast(({ name, file }) => name.toLowerCase() === "restore_command" && isAutoConf(file));
  if (own !== undefined && own.value !== "" && !own.value.startsWith(upstreamArchivePrefix)) save(own, configFile, log);
  return isArchiveConfigured(files) ? { restore_command: "" } : {};
}

type Warn = (level: "warning", message: string) => void;

/**
 * Turns the archive off on a stopped server that is about to rejoin, which gets all the WAL that it needs beforehand. It would
 * otherwise ask the archive for each of those files first. A failure is only logged.
 */
export async function leaveArchiveBeforeStart(server: Configured & { readonly log: Warn }): Promise<void> {
  const { pgdata, bindir, log } = server;
  const file = join(pgdata, "postgresql.auto.conf");
  try {
    const configFile = server.configFile ?? lastConfigFile(pgdata) ?? join(pgdata, "postgresql.conf");
    const own = parseSettings(readFileIfThere(file) ?? "").get("restore_command");
    if (!(own ?? (await readSetting({ pgdata, bindir, configFile, name: "restore_command" })))) return;
    if (own !== undefined && !own.startsWith(upstreamArchivePrefix)) save({ value: own, file }, configFile, log);
    changeSettingsFile(file, { restore_command: "" });
  } catch (error) {
    log("warning", `could not turn off restore_command: ${describeError(error)}`);
  }
}

function save({ value, file }: Pick<FileSetting, "value" | "file">, configFile: string, log: Warn): void {
  try {
    restrictFile(join(dirname(configFile), "pg_replica.conf"), statSync(file).mode);
    writeIncludedSettings({ restore_command: value }, configFile);
  } catch (error) {
    const saved = join(dirname(file), "restore_command.saved");
    replaceFileDurably(saved, `restore_command = ${quoteSetting(value)}\n`);
    log("warning", `could not write pg_replica.conf (${describeError(error)}); add the line in "${saved}" to it`);
  }
}
