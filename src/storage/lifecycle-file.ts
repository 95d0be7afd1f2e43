/**
 * The file of the lifecycle record. Its first line is the node's duty, which is all that the library reads. The rest is JSON.
 * A node with nothing to remember has no file.
 */

import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import * as v from "valibot";
import { dutyOf, type Lifecycle, lifecycleSchema } from "../lifecycle/record.js";
import { realDisk, writeFileAtomically } from "./disk.js";
import { readFileIfThere } from "./durable-file.js";
import { attempt, isFullDisk, StorageError } from "./errors.js";
import { keepSpare, useSpare } from "./spare.js";
import { lockBriefly } from "./state-dir-lock.js";

/** extension/pg_replica.c reads this file too. */
export const lifecycleFile = "lifecycle";

const fileSchema = v.pipe(v.string(), v.parseJson(), v.object({ format: v.literal(1), record: lifecycleSchema }));

export function formatLifecycle(record: Lifecycle): string {
  return `${dutyOf(record)}\n${JSON.stringify({ format: 1, record }, null, 2)}\n`;
}

/** @param text null if there is no file @throws StorageError */
export function parseLifecycle(path: string, text: string | null): Lifecycle {
  if (text === null) return {};
  const parsed = v.safeParse(fileSchema, text.slice(text.indexOf("\n") + 1));
  if (parsed.success) return parsed.output.record;
  const [issue] = parsed.issues;
  throw damagedLifecycle(path, `${v.getDotPath(issue) ?? "content"}: ${issue.message}`);
}

export function damagedLifecycle(path: string, problem: string): StorageError {
  const advice =
    "If no rejoin, restore or upgrade was in progress on this node, remove the file. Otherwise move the data directory aside and join again.";
  return new StorageError("STORAGE_CORRUPT", path, `the file is damaged (${problem})`, advice);
}

/** Blocks, so an agent uses `loadLifecycle`. @throws StorageError */
export function readLifecycle(stateDir: string): Lifecycle {
  const path = join(stateDir, lifecycleFile);
  return parseLifecycle(path, readFileIfThere(path));
}

/** @throws StorageError */
export async function loadLifecycle(stateDir: string): Promise<Lifecycle> {
  const path = join(stateDir, lifecycleFile);
  return parseLifecycle(path, (await attempt(path, "reading", () => realDisk.read(path)))?.toString() ?? null);
}

/** An `UpdateLifecycle`. The agent, its tasks and `prepare` can all call it at the same time. @throws StorageError */
export async function updateLifecycle(stateDir: string, change: (record: Lifecycle) => Lifecycle): Promise<Lifecycle> {
  await using _lock = await lockBriefly(stateDir, lifecycleFile);
  const before = await loadLifecycle(stateDir);
  const record = change(before);
  if (isDeepStrictEqual(record, before)) {
    // A writer that was killed may have left this record in memory only.
    await attempt(stateDir, "syncing the directory", () => realDisk.syncDirectory(stateDir));
    return record;
  }
  // A full volume must not keep a node from giving up its rejoin, or from ending it.
  await save(stateDir, record).catch(async (error: unknown) => {
    if (!isFullDisk(error) || !(await useSpare(stateDir))) throw error;
    await save(stateDir, record).finally(() => keepSpare(stateDir).catch(() => undefined));
  });
  return record;
}

async function save(stateDir: string, record: Lifecycle): Promise<void> {
  const path = join(stateDir, lifecycleFile);
  if (Object.keys(record).length > 0) return writeFileAtomically(path, formatLifecycle(record));
  await attempt(path, "removing", () => realDisk.remove(path).then(() => realDisk.syncDirectory(stateDir)));
}
