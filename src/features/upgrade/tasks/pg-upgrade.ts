/** Runs `pg_upgrade --link` on a stopped server, and explains its failures. */
import { existsSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import { availableParallelism } from "node:os";
import { basename, join, resolve } from "node:path";
import { allWalKept, assignments, withSocketDirectory } from "../../../postgres/server/isolation.js";
import { ToolError } from "../../../postgres/server/tools.js";
import { maxLargeFileBytes, readBytes } from "../../../storage/limited-read.js";
import { UpgradeError } from "./errors.js";
import { type Cluster, quietSettings, restoreSettings, serverOptions } from "./scratch-cluster.js";
import type { NodeFiles } from "./types.js";
import { runUpgradeTool, sessionEnvironment, type ToolContext } from "./workers.js";

export interface PgUpgrade {
  readonly old: NodeFiles & { readonly major: number };
  readonly target: Cluster & { readonly major: number };
  readonly superuser: string;
  /** Receives the full output of a failure, which can quote passwords from the schema. */
  readonly logFile: string;
}

/** How many databases are restored at a time. */
export const parallelJobs = Math.min(8, availableParallelism());

/** The old server keeps its own configuration, but must not reach anything or remove WAL that a rollback needs. */
export function isolatedSettings({ pgdata, configFile }: NodeFiles): string[] {
  return [
    ...quietSettings,
    `config_file=${configFile}`,
    `data_directory=${pgdata}`,
    ...assignments(allWalKept),
    "shared_buffers=128MB",
    "huge_pages=off",
  ];
}

/** Unless the target is PostgreSQL 14, its files are not synced. @throws UpgradeError */
export async function runPgUpgrade(
  context: ToolContext,
  { old, target, superuser, logFile }: PgUpgrade,
): Promise<void> {
  const hba = join(context.root, "pg_hba.conf");
  await writeFile(hba, "local all all trust\n");
  await rm(logFile, { force: true });
  await withSocketDirectory(async (sockets) => {
    const args = [
      "--link",
      `--jobs=${parallelJobs}`,
      ...(target.major >= 15 ? ["--no-sync"] : []),
      `--username=${superuser}`,
      `--socketdir=${sockets}`,
      `--old-bindir=${old.bindir}`,
      `--old-datadir=${old.pgdata}`,
      `--new-bindir=${target.bindir}`,
      `--new-datadir=${target.pgdata}`,
      `--old-options=${serverOptions([...isolatedSettings(old), `hba_file=${hba}`])}`,
      `--new-options=${serverOptions(restoreSettings)}`,
    ];
    const environment = sessionEnvironment(old.major);
    await runUpgradeTool(context, target.bindir, "pg_upgrade", args, { environment }).catch(async (error: unknown) => {
      throw error instanceof ToolError && error.code === "TOOL_FAILED"
        ? await explain(error, context.root, logFile)
        : error;
    });
  });
}

const shownLines = 6;

/** pg_upgrade leaves the cause in a file that it names: a list of objects (.txt) or a program's log. */
async function explain({ lastLines }: ToolError, root: string, logFile: string): Promise<UpgradeError> {
  const output = lastLines.join("\n");
  const named = [...output.matchAll(/"([^"\n]+\.log)"|^ {4}(\S.*\.txt)$/gm)].map(([, log, list]) => log ?? list ?? "");
  const files = [...new Set(named)].map((name) => resolve(root, name)).filter(existsSync);
  const full = [output];
  const causes: string[] = [];
  for (const file of files) {
    const lines = (await readBytes(file, maxLargeFileBytes).then(String, () => "")).trimEnd().split("\n");
    full.push(`\n${basename(file)}:`, ...lines.slice(-200));
    const errors = lines.flatMap((line) => /\b(?:ERROR|FATAL): +(.*)|: error: (.*)/.exec(line)?.[0] ?? []);
    causes.push(...(file.endsWith(".txt") ? lines.slice(0, shownLines) : errors.slice(-2)));
  }
  await writeFile(logFile, `${full.join("\n")}\n`, { mode: 0o600 }).catch(() => undefined);
  const failed = lastLines.slice(lastLines.findLastIndex((line) => / ok$/.test(line)) + 1);
  const toolOutput = failed.filter(
    (line) => !/^(?:Consult the last|the probable cause|Failure, exiting|-+$| {4}\S.*\.txt$)/.test(line),
  );
  const text = [...toolOutput.slice(0, 2 * shownLines), ...causes].join(" ").replace(/\s+/g, " ");
  return new UpgradeError("pg-upgrade", `pg_upgrade failed: ${text}`, `Its output is in "${logFile}" on that node.`);
}
