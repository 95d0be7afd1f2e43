/** Looks in the archive for a timeline that restores would follow instead of the primary's. */
import { mkdtemp, readdir, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Finding, warning } from "../../control/api/findings.js";
import { upstreamArchivePrefix } from "../config/restore-command.js";
import { newestTimeline, timelineName } from "../prepare/wal-chain.js";
import { isInProduction } from "../server/control-file.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import { type Installation, parseBoolean, readStartSettings } from "./settings.js";

/** Leaves time for the other checks of a `doctor` run. */
const limitMs = 3000;

/** Only a primary with a restore_command can tell. Like a restore, it asks for the next timeline's history file. */
export async function checkArchive(installation: Installation): Promise<Finding[]> {
  const { pgdata } = installation;
  const command = await restoreCommandOf(installation);
  if (command === undefined || !isInProduction(pgdata)) return [];
  const own = newestTimeline(await readdir(join(pgdata, "pg_wal")));
  const name = `${timelineName(own + 1)}.history`;
  if (!(await isInArchive(pgdata, command, name))) return [];
  const problem = `the archive has timeline ${own + 1}, but the cluster is on timeline ${own}, so a restore would fail or follow the wrong history`;
  const fix = `Move the files whose names begin with ${timelineName(own + 1)} out of the archive, and stop the server that wrote them. Until then, restore with recovery_target_timeline = ${own}.`;
  return [warning("archive", name, problem, fix)];
}

/** Undefined if this server does not archive or has no command. */
async function restoreCommandOf(installation: Installation): Promise<string | undefined> {
  const { values } = await readStartSettings(installation);
  if (parseBoolean(values.get("archive_mode") ?? "off") === false) return undefined;
  // An empty value in postgresql.auto.conf normally overrides the operator's.
  const own = await readStartSettings(installation, new Map([[join(installation.pgdata, "postgresql.auto.conf"), ""]]));
  return [values, own.values]
    .map((settings) => settings.get("restore_command"))
    .find((command) => command && !command.startsWith(upstreamArchivePrefix));
}

async function isInArchive(pgdata: string, command: string, name: string): Promise<boolean> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-"));
  const path = join(directory, name);
  try {
    const text = expandCommand(command, { p: path, f: name, r: "0".repeat(24) });
    await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], cwd: pgdata, limitMs });
    return ((await stat(path).catch(() => null))?.size ?? 0) > 0;
  } catch (error) {
    if (error instanceof ToolError) return false;
    throw error;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
