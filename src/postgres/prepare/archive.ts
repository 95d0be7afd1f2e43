/**
 * Archives the WAL that a former primary left in its queue. The new primary does the same (wal/archive-backlog.ts), but it may
 * lack some of the files, or run version 0.1.0.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { type Configured, lastConfigFile, readOwnSetting, readSetting } from "../config/settings.js";
import { Deadline } from "../deadline.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import { describeFiles, filesToArchive, noteArchived, requeueDeferred } from "../wal/archive-status.js";
import { chosenTimeline } from "../wal/chosen-timeline.js";
import type { PrepareOptions } from "./types.js";
import { timelineOf } from "./wal-chain.js";

/** Runs archive_command for a stopped server. A failure is logged and does not prevent the start. */
export async function archiveLeftovers(options: PrepareOptions): Promise<void> {
  const { pgdata, bindir, log } = options;
  requeueDeferred(pgdata);
  const names = chosenFiles(pgdata);
  const configFile = options.configFile ?? lastConfigFile(pgdata);
  if (names.length === 0 || (configFile === undefined && !existsSync(join(pgdata, "postgresql.conf")))) return;
  const configured = { pgdata, bindir, configFile };
  // With "always" each standby archives what it receives.
  if ((await readSetting({ ...configured, name: "archive_mode" })) !== "on") return;
  log("info", `archiving WAL left over from when this server was the primary: ${describeFiles(names)}`);
  const problem = await runArchiveCommand(options, configured, names);
  if (problem === null) return;
  const message = `the archive lacks ${describeFiles(chosenFiles(pgdata))} from this server. Take a new base backup unless the current primary archives them. Cause: ${problem}`;
  log("warning", message);
}

/** Leaves out what a promotion has queued that the cluster never chose: its timeline, and the partial segment before it. */
function chosenFiles(pgdata: string): string[] {
  const queued = filesToArchive(pgdata);
  const highest = chosenTimeline(pgdata);
  const chosen = queued.filter((name) => timelineOf(name) <= highest);
  return chosen.length === queued.length ? chosen : chosen.filter((name) => !name.endsWith(".partial"));
}

/**
 * Returns the problem, or null. A failure on the first file does not end the run: the killed archiver's command may have
 * completed it, and some commands reject existing files.
 */
async function runArchiveCommand(
  { pgdata, archiveLimitMs = 30_000 }: PrepareOptions,
  configured: Configured,
  names: readonly string[],
): Promise<string | null> {
  if ((await readOwnSetting({ ...configured, name: "archive_library" })) !== "") {
    return "archive_library can only be used by a running server";
  }
  const command = await readSetting({ ...configured, name: "archive_command" });
  if (command === "") return "archive_command is not set";
  const deadline = new Deadline(archiveLimitMs);
  const fileLimitMs = archiveLimitMs / 3;
  let refusal: string | null = null;
  for (const name of names) {
    // Start a file only if it gets its full time, because a killed command may leave a partial file in the archive.
    if (deadline.leftMs < fileLimitMs) return `archiving did not finish within ${archiveLimitMs / 1000} s`;
    const text = expandCommand(command, { p: `pg_wal/${name}`, f: name });
    try {
      await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], cwd: pgdata, limitMs: fileLimitMs });
    } catch (error) {
      if (!(error instanceof ToolError)) throw error;
      if (name !== names[0] || error.code !== "TOOL_FAILED") return `archive_command failed: ${error.message}`;
      refusal = `archive_command failed, possibly because the file is already archived: ${error.message}`;
      continue;
    }
    noteArchived(pgdata, name);
  }
  return refusal;
}
