/**
 * The WAL that a primary leaves behind when it ends while its archive does not answer. Nobody else archives it: the standbys
 * have noted it as archived, and this server removes it as soon as it is one of them.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { type Configured, lastConfigFile, readOwnSetting, readSetting } from "../config/settings.js";
import { Deadline } from "../deadline.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import { filesToArchive, noteArchived } from "../wal/archive-status.js";
import type { PrepareOptions } from "./prepare.js";

/** Does what the archiver of this (stopped) server would do next. What can not be archived is told, and holds up nothing. */
export async function archiveLeftovers(options: PrepareOptions): Promise<void> {
  const { pgdata, bindir, log } = options;
  const names = filesToArchive(pgdata);
  const configFile = options.configFile ?? lastConfigFile(pgdata);
  if (names.length === 0 || (configFile === undefined && !existsSync(join(pgdata, "postgresql.conf")))) return;
  const configured = { pgdata, bindir, configFile };
  // With "always" each standby archives what it receives.
  if ((await readSetting({ ...configured, name: "archive_mode" })) !== "on") return;
  log("info", `archiving what this server has not archived as a primary: ${rangeOf(names)}`);
  const problem = await runArchiveCommand(options, configured, names);
  if (problem === null) return;
  const message = `the archive lacks ${rangeOf(filesToArchive(pgdata))}, and no other node archives them: unless this one does it as primary again, no recovery from the archive gets past this gap. Take a new base backup. The reason: ${problem}`;
  log("warning", message);
}

/**
 * Null when all are archived; otherwise what went wrong. The archiver may have been killed at the first one: its command goes on
 * without it, and one that overwrites nothing refuses that file now, but not those behind it.
 */
async function runArchiveCommand(
  { pgdata, archiveLimitMs = 30_000 }: PrepareOptions,
  configured: Configured,
  names: readonly string[],
): Promise<string | null> {
  if ((await readOwnSetting({ ...configured, name: "archive_library" })) !== "") {
    return "archive_library works only inside of a running server";
  }
  const command = await readSetting({ ...configured, name: "archive_command" });
  if (command === "") return "archive_command is not set";
  const deadline = new Deadline(archiveLimitMs);
  const fileLimitMs = archiveLimitMs / 3;
  let refusal: string | null = null;
  for (const name of names) {
    // Killed in the middle, a command may leave half a file in the archive: none is begun that has not its full time.
    if (deadline.leftMs < fileLimitMs) return `the archive does not take them all within ${archiveLimitMs / 1000} s`;
    const text = expandCommand(command, { p: `pg_wal/${name}`, f: name });
    try {
      await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], cwd: pgdata, limitMs: fileLimitMs });
    } catch (error) {
      if (!(error instanceof ToolError)) throw error;
      if (name !== names[0] || error.code !== "TOOL_FAILED") return `archive_command failed: ${error.message}`;
      refusal = `archive_command failed, perhaps since the archive has it already: ${error.message}`;
      continue;
    }
    noteArchived(pgdata, name);
  }
  return refusal;
}

function rangeOf(names: readonly string[]): string {
  return names.length === 1 ? `1 WAL file (${names[0]})` : `${names.length} WAL files (${names[0]} to ${names.at(-1)})`;
}
