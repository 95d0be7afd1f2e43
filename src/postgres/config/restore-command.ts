/**
 * A standby's restore_command is in force only while its primary lacks WAL that it needs. The startup process runs the command
 * whenever streaming ends, and does nothing else until it exits. An archive that is slow, or that was on the failed host, would
 * therefore block promotion.
 */

import { describeError } from "../../control/errors.js";
import type { FileSetting, SettingChanges } from "../access/types.js";
import { type ServerContext, valueInAutoConf, valueInFiles } from "./configure.js";
import { quoteSetting } from "./parser.js";
import { writeIncludedSettings } from "./settings.js";

/** PostgreSQL 13 reads restore_command only at server start, where the extension clears it. */
export const firstWithReloadableArchive = 140_000;

/** A shell no-op that marks the command of a standby cluster's upstream, which must not become the node's own. */
export const upstreamArchivePrefix = ": pg_replica upstream; ";

export function isArchiveConfigured(files: readonly FileSetting[]): boolean {
  return Boolean(valueInFiles(files, "restore_command"));
}

/**
 * Returns the changes that turn the archive off. They would overwrite a command that was set with ALTER SYSTEM, so that one is
 * first moved to pg_replica.conf, or logged if the file is not writable.
 */
export function leaveArchive(
  files: readonly FileSetting[],
  configFile: string,
  log: ServerContext["log"],
): SettingChanges {
  const command = valueInAutoConf(files, "restore_command") ?? "";
  try {
    if (command !== "" && !command.startsWith(upstreamArchivePrefix))
      writeIncludedSettings({ restore_command: command }, configFile);
  } catch (error) {
    const setting = `restore_command = ${quoteSetting(command)}`;
    log("warning", `could not write pg_replica.conf (${describeError(error)}); add this line to it: ${setting}`);
  }
  return isArchiveConfigured(files) ? { restore_command: "" } : {};
}
