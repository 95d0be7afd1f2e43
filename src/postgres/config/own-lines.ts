/**
 * Puts pg_replica's lines back into files that were rewritten without them, as configuration management does from a template.
 * It runs before each start, and in the agent.
 */
import { stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { describeError } from "../../control/errors.js";
import { errorCode } from "../../storage/errors.js";
import { appendLines, parseSettings, splitLines } from "../formats/config-file.js";
import { isServerRunning } from "../server/postmaster.js";
import { readBytes, ruleFiles, writeBytes } from "./files.js";
import { restoreNodeInclude } from "./node-include.js";
import { hbaBegin, hbaEnd } from "./settings.js";
import { contentLines, parseBoolean } from "./start-settings.js";
import { readConfigTree } from "./tree.js";

export interface OwnLinesOptions {
  readonly pgdata: string;
  readonly configFile: string;
  /** True before a start. Only then is nothing else writing postgresql.auto.conf. */
  readonly isStopped?: boolean;
  /** Leaves files alone that were modified this recently, because their writer may not have finished. */
  readonly quietForMs?: number;
  /** Called after each change of a file, with a message for the log. */
  readonly onRepair: (message: string) => void;
}

/** Does nothing unless pg_replica.conf names a node and pg_replica is enabled. @throws if a file cannot be read or replaced */
export async function restoreOwnLines(options: OwnLinesOptions): Promise<void> {
  const { pgdata, configFile, quietForMs = 0 } = options;
  const own = parseSettings(
    Buffer.from(await readBytes(join(dirname(configFile), "pg_replica.conf")), "latin1").toString(),
  );
  if (!own.get("pg_replica.node_id") || process.env.PG_REPLICA_DISABLE === "1") return;
  if (await isRecent(configFile, quietForMs)) return;
  const tree = await readConfigTree([configFile, join(pgdata, "postgresql.auto.conf")]);
  const enabled = tree.lines.findLast(({ directive }) => directive?.name === "pg_replica.enabled")?.directive?.value;
  if (parseBoolean(enabled ?? own.get("pg_replica.enabled") ?? "on") === false) return;
  const texts = new Map(tree.texts);
  const onRepair = (message: string) => {
    // The restored settings may name another hba_file.
    texts.clear();
    options.onRepair(message);
  };
  await restoreNodeInclude({ ...options, onRepair }, own, tree);
  const { pg_hba } = await ruleFiles(options, texts);
  if (!(await isRecent(pg_hba, quietForMs))) await keepMemberRules(pg_hba, dirname(configFile), options.onRepair);
}

/** For `prepare`. Never throws, because a server without the lines still starts safely, as a plain standby. */
export async function restoreBeforeStart(
  pgdata: string,
  configFile: string | undefined,
  warn: (text: string) => void,
): Promise<void> {
  try {
    if (isServerRunning(pgdata)) return;
    configFile ??= join(pgdata, "postgresql.conf");
    await restoreOwnLines({ pgdata, configFile, isStopped: true, onRepair: warn });
  } catch (error) {
    warn(`could not restore pg_replica's lines in the configuration files: ${describeError(error)}`);
  }
}

async function isRecent(path: string, withinMs: number): Promise<boolean> {
  const file = withinMs === 0 ? null : await stat(path).catch(() => null);
  return file !== null && Math.abs(Date.now() - file.mtimeMs) < withinMs;
}

/** Kept beside postgresql.conf, because finding the state directory requires a valid configuration. */
export const hbaCopyName = "pg_replica.hba";
const notice = "# Written by pg_replica, which restores this block in pg_hba.conf. Edit it there.\n";
const comesFirst = "# It precedes all other rules.\n";

/**
 * Keeps a copy of the pg_hba.conf block that admits the other nodes, and puts the block back if the file loses it.
 * An empty block is saved like any other, which is how an operator does without the rules.
 */
async function keepMemberRules(
  hbaFile: string,
  configDirectory: string,
  onRepair: (message: string) => void,
): Promise<void> {
  const text = await readBytes(hbaFile);
  const copyFile = join(configDirectory, hbaCopyName);
  const saved = await readBytes(copyFile);
  const found = findBlock(text);
  if (found !== null) {
    const copy = `${notice}${contentLines(found.before).length === 0 ? comesFirst : ""}${found.lines.join("\n")}\n`;
    if (copy !== saved) await writeBytes(copyFile, copy).catch(ignoreReadOnly);
    return;
  }
  const block = findBlock(saved);
  // The server rejects a file without rules and keeps the old ones. Half a block is an edit by hand.
  if (block === null || contentLines(text).length === 0 || text.includes(hbaBegin) || text.includes(hbaEnd)) return;
  if (contentLines(block.lines.join("\n")).length === 0) return;
  const after = saved.includes(comesFirst) ? appendLines("", block.lines) + text : appendLines(text, block.lines);
  await writeBytes(hbaFile, after, text);
  onRepair(
    `restored the rules that admit the other nodes in "${hbaFile}"; if the file comes from a template, add the block to it`,
  );
}

/** The lines include both markers, and have no line endings. */
function findBlock(text: string): { readonly before: string; readonly lines: readonly string[] } | null {
  const lines = splitLines(text).map((line) => line.replace(/\r?\n$/, ""));
  const begin = lines.findIndex((line) => line.trim() === hbaBegin);
  const end = lines.findIndex((line) => line.trim() === hbaEnd);
  if (begin < 0 || end < begin) return null;
  return { before: lines.slice(0, begin).join("\n"), lines: lines.slice(begin, end + 1) };
}

/** Nothing could be restored in such a directory either. */
function ignoreReadOnly(error: unknown): void {
  if (errorCode(error) !== "EACCES" && errorCode(error) !== "EROFS") throw error;
}
