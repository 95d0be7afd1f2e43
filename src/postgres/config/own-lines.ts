/**
 * Puts pg_replica's lines back into files that were rewritten without them, as configuration management does from a template.
 * It runs before each start, and in the agent.
 */
import { stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { describeError } from "../../control/errors.js";
import { parseSettings } from "../formats/config-file.js";
import { isServerRunning } from "../server/postmaster.js";
import { readBytes, ruleFiles } from "./files.js";
import { keepMemberRules } from "./member-rules.js";
import { restoreNodeInclude } from "./node-include.js";
import { parseBoolean } from "./start-settings.js";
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
