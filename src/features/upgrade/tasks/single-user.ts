/** Runs SQL on a stopped cluster. Single-user mode fires no event trigger, and ignores the settings of roles and databases. */
import { join } from "node:path";
import pg from "pg";
import { assignments, isolation } from "../../../postgres/server/isolation.js";
import { maxLargeFileBytes, readBytes } from "../../../storage/limited-read.js";
import type { Cluster } from "./scratch-cluster.js";
import { runUpgradeTool, sessionSettings, type ToolContext } from "./workers.js";

/** Stops at the first error. */
export async function runStatements(
  context: ToolContext,
  { pgdata, bindir }: Cluster,
  database: string,
  statements: readonly string[],
  settings: readonly string[] = [],
): Promise<void> {
  const all = [
    ...assignments(isolation),
    ...settings,
    ...sessionSettings,
    "exit_on_error=on",
    "search_path=pg_catalog",
  ];
  const args = ["--single", "-j", "-D", pgdata, ...all.flatMap((setting) => ["-c", setting]), "--", database];
  await runUpgradeTool(context, bindir, "postgres", args, {
    input: statements.map((statement) => `${statement};\n\n`).join(""),
  });
}

export async function queryStopped<T>(
  context: ToolContext,
  cluster: Cluster,
  database: string,
  sql: string,
  settings: readonly string[] = [],
): Promise<T[]> {
  const file = join(context.root, "rows");
  const rows = `SELECT ${inHex("coalesce(json_agg(q), '[]')::text")} FROM (${sql}) q`;
  await runStatements(context, cluster, database, [`COPY (${rows}) TO ${pg.escapeLiteral(file)}`], settings);
  return JSON.parse(Buffer.from(String(await readBytes(file, maxLargeFileBytes)), "hex").toString());
}

/** These two carry text through SQL unchanged, whatever the database's encoding. */
export const inHex = (expression: string) => `encode(convert_to(${expression}, getdatabaseencoding()), 'hex')`;
export const fromHex = (digits: string) => `convert_from(decode('${digits}', 'hex'), getdatabaseencoding())`;
