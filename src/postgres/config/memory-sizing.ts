/**
 * Sizes a new database's memory settings for the machine that it runs on, before each start. They are in a file that
 * postgresql.conf includes first, so any value that an operator sets takes precedence, and a clone on a smaller machine gets
 * its own. None of them has to be as high on a standby as on its primary.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { changeSettings, editRawFile } from "../formats/config-file.js";
import { memoryLimit } from "../os/memory.js";
import { type ConfigPaths, parseInteger, readStartSettings } from "./start-settings.js";

export const memoryFileName = "pg_replica_memory.conf";

const head = `# Written by pg_replica before each start, from the memory of this machine or cgroup.
# Changes here are lost. A value in any other file, or in the cluster configuration, takes precedence.
`;
const include = `include_if_exists = '${memoryFileName}'\t# sized for this machine; settings below take precedence\n`;
const defaultConnections = 100;

export function sizeMemory(limitBytes: number, maxConnections = defaultConnections): Record<string, string> {
  const total = limitBytes / 2 ** 20;
  const share = (megabytes: number, step: number, least: number, most = Number.POSITIVE_INFINITY) =>
    `${Math.min(Math.max(Math.floor(megabytes / step) * step, least), most)}MB`;
  return {
    shared_buffers: share(total / 4, 16, 16),
    effective_cache_size: share((total * 3) / 4, 16, 16),
    // Each autovacuum worker may use this much too.
    maintenance_work_mem: share(total / 20, 16, total < 1024 ? 16 : 64, 1024),
    // A query may use several times this much.
    work_mem: share(total / 10 / maxConnections, 1, 4, 64),
  };
}

/** Call once, for a data directory that initdb has just created. */
export async function startSizing(pgdata: string): Promise<void> {
  const configFile = join(pgdata, "postgresql.conf");
  replaceFileDurably(join(pgdata, memoryFileName), head);
  editRawFile(configFile, (text) => include + (text ?? "").replace(/^shared_buffers = 128MB/m, "#$&"));
  await resize({ pgdata, configFile });
}

/** Returns a clone of a sized database to initdb's values. */
export function stopSizing(pgdata: string): void {
  if (!existsSync(join(pgdata, memoryFileName))) return;
  // Before version 15, the built-in default is much lower than the one that initdb writes.
  editRawFile(join(pgdata, "postgresql.conf"), (text) =>
    (text ?? "").includes(include) ? (text ?? "").replace(include, "shared_buffers = 128MB\n") : (text ?? ""),
  );
  removeFileDurably(join(pgdata, memoryFileName));
}

/** Does nothing unless the database is sized. @returns the values that take effect, if the file has changed */
export async function resize(paths: ConfigPaths): Promise<string[]> {
  const file = join(paths.pgdata, memoryFileName);
  if (!existsSync(file)) return [];
  const connections = parseInteger((await readStartSettings(paths)).values.get("max_connections") ?? "");
  const settings = sizeMemory(memoryLimit(), connections > 0 ? connections : defaultConnections);
  if (!editRawFile(file, () => changeSettings(head, settings))) return [];
  const { locations } = await readStartSettings(paths);
  return Object.entries(settings).flatMap(([name, value]) =>
    locations.get(name)?.includes(memoryFileName) ? [`${name} = ${value}`] : [],
  );
}
