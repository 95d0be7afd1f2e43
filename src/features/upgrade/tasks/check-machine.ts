/** The checks of an upgrade that concern a node's installation, files and service. */

import { existsSync, realpathSync } from "node:fs";
import { link, lstat, opendir, statfs } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describeError } from "../../../control/errors.js";
import { activeSuffix } from "../../../postgres/config/active-file.js";
import { listedMajor } from "../../../postgres/config/debian-listing.js";
import { readSetting } from "../../../postgres/config/settings.js";
import { fixedEntry } from "../../../postgres/directory/entries.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { launcherVariable } from "../../../postgres/generation/binaries.js";
import { runTool, ToolError } from "../../../postgres/server/tools.js";
import { availableBytes } from "../../../storage/free-space.js";
import { nodeRepository } from "../../backups/adapters/config-file.js";
import { whyUnsupported } from "../../backups/tasks/pgbackrest.js";
import { isShellSafe } from "./scratch-cluster.js";
import type { NodeFiles, Problem } from "./types.js";
import { versionDirectories, type Workspace } from "./workspace.js";

/** The agent inherits the server's environment. */
export function checkLauncher(): Problem[] {
  if (process.env[launcherVariable] === "1") return [];
  const fix = [
    'Under systemd, install this release\'s unit (the packages do, and otherwise "make install-units"),',
    'run "systemctl daemon-reload", and then "pg_replica restart --rolling".',
    'If "pg_replica supervise" has been running since an earlier release, stop it and start it again.',
    'For any other service, see "Which binaries start" in the manual.',
  ];
  return [{ problem: "the service that started this server would start the old version again", fix: fix.join(" ") }];
}

export function checkFiles({ pgdata, bindir, configFile }: NodeFiles, to: number): Problem[] {
  const fixed = fixedEntry(pgdata);
  return [
    ...[pgdata, bindir, configFile, tmpdir()]
      .filter((path) => !isShellSafe(path))
      .map((path) => ({
        problem: `pg_upgrade cannot use the path ${JSON.stringify(path)}`,
        fix: "Use a path without quotes, backslashes and dollar signs.",
      })),
    ...(fixed === null ? [] : [fixed]).map((name) => ({
      problem: `a volume is mounted on "${join(pgdata, name)}", which an upgrade has to replace`,
      fix: "Mount it elsewhere and use it for a tablespace.",
    })),
    ...versionDirectories(pgdata, to).map(({ path }) => ({
      problem: `directory "${path}" already exists`,
      fix: "Remove it if it is left over from an earlier attempt.",
    })),
  ];
}

/** See `relistAdopted`. */
export function installationWarnings({ configFile }: NodeFiles): Problem[] {
  const listed = listedMajor(configFile);
  if (listed === null) return [];
  const problem = `"${configFile}" will be renamed to "${configFile}${activeSuffix}", because purging postgresql-${listed} would otherwise delete this node`;
  return [
    { problem, fix: 'Adjust any tool that edits the file, and run "pg_replica doctor" before you purge that package.' },
  ];
}

/** The two releases would take turns on one Raft log. */
export async function checkRelease(bindir: string, release: string): Promise<Problem[]> {
  const output = await runTool({ bindir, tool: "pg_replica", args: ["--version"], limitMs: 60_000 });
  const found = output.at(-1)?.split(" ").at(-1);
  if (found === release) return [];
  const problem = `"${bindir}" has pg_replica ${found}, but ${release} is running`;
  return [
    { problem, fix: "Install the same release for both versions, and restart the cluster if it runs an older one." },
  ];
}

export async function checkBackupTool({ pgdata }: NodeFiles, to: number): Promise<Problem[]> {
  const problem = nodeRepository(pgdata) === null ? null : await whyUnsupported(to);
  return problem === null ? [] : [{ problem, fix: "Install a current pgBackRest package on every data node." }];
}

/** Has the new server read this node's configuration files. */
export async function checkSettings(node: NodeFiles, next: { bindir: string; major: number }): Promise<Problem[]> {
  try {
    await readSetting({ ...node, bindir: next.bindir, name: "port" });
    return [];
  } catch (error) {
    if (!(error instanceof ToolError)) throw error;
    const reasons = error.lastLines.flatMap((line) => /\bLOG: +(?!skipping)(.*)/.exec(line)?.[1] ?? []);
    return (reasons.length > 0 ? reasons : [error.message]).map((reason) => ({
      problem: `PostgreSQL ${next.major} rejects the configuration: ${reason}`,
      fix: 'Remove or change the setting: in the file, with ALTER SYSTEM RESET, or with "pg_replica config unset".',
    }));
  }
}

const megabyte = 2 ** 20;
/** The files with lower numbers hold the catalogs. pg_largeobject is linked like a table. */
const firstUserOid = 16384;
const largeObjectFiles = [2613, 2683];

/** The primary holds the new catalogs, their dump and the parcel; a rehearsal adds the old ones, and a standby with both. */
export async function checkSpace(
  node: NodeFiles,
  space: Workspace,
  from: number,
  isPrimary: boolean,
): Promise<Problem[]> {
  const { pgdata } = node;
  try {
    await link(join(pgdata, "base", await anyDatabase(pgdata), "PG_VERSION"), join(space.root, "link"));
  } catch (error) {
    const problem = `could not create a hard link in "${space.root}": ${describeError(error)}`;
    return [{ problem, fix: "Keep the whole data directory on one file system that supports hard links." }];
  }
  const spaces = versionDirectories(pgdata, from).map(({ path }) => path);
  let bytes = 0;
  for (const name of ["pg_xact", "pg_multixact", "global"]) bytes += await newBytes(join(pgdata, name), false);
  for (const path of [join(pgdata, "base"), ...spaces]) bytes += await newBytes(path, true);
  const walBytes = 4 * readControlFile(pgdata).walSegmentBytes;
  const needs: Array<[string, number]> = [
    [pgdata, (isPrimary ? 5 : 1.5) * bytes + (isPrimary ? 2 : 1) * walBytes + 64 * megabyte],
    [realpathSync(join(pgdata, "pg_wal")), walBytes],
  ];
  const problems: Problem[] = [];
  for (const [path, needed] of needs) {
    const freeBytes = availableBytes(await statfs(path));
    if (freeBytes >= needed) continue;
    const [free, wanted] = [freeBytes, needed].map((amount) => Math.round(amount / megabyte));
    problems.push({
      problem: `"${path}" has ${free} MB free, and the upgrade needs ${wanted} MB`,
      fix: "Free some space.",
    });
  }
  return problems;
}

async function anyDatabase(pgdata: string): Promise<string> {
  for await (const { name } of await opendir(join(pgdata, "base"))) {
    if (existsSync(join(pgdata, "base", name, "PG_VERSION"))) return name;
  }
  return "1";
}

/** A linked relation takes a page, for the empty one that the schema's restore creates first. */
async function newBytes(directory: string, hasRelations: boolean): Promise<number> {
  let bytes = 0;
  for await (const entry of await opendir(directory)) {
    const path = join(directory, entry.name);
    const number = Number.parseInt(entry.name, 10);
    // The server may remove files meanwhile.
    if (entry.isDirectory())
      bytes += Number.isNaN(number) && hasRelations ? 0 : await newBytes(path, hasRelations).catch(() => 0);
    else if (hasRelations && !(number < firstUserOid && !largeObjectFiles.includes(number))) bytes += 8192;
    else bytes += (await lstat(path).catch(() => null))?.size ?? 0;
  }
  return bytes;
}
