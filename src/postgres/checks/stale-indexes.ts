/** Reports the indexes that a major upgrade may have made wrong, until they have been rebuilt. */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import { type Finding, warning } from "../../control/values/findings.js";
import { isMissing } from "../../storage/durable-file.js";
import { maxLargeFileBytes, readBytes } from "../../storage/limited-read.js";
import { pollControlFile } from "../formats/control-file.js";

export interface StaleIndex {
  readonly database: string;
  /** Qualified and quoted. */
  readonly name: string;
  /** Of its first segment, relative to the data directory. */
  readonly path: string;
  readonly reason: string;
}

/** PostgreSQL ignores a file in this place, and clones, rewinds, backups and restores keep it with the data. */
export const staleIndexesFile = "pg_logical/pg_replica_reindex.json";
const mostNamed = 5;

const unlessMissing = (error: unknown) => (isMissing(error) ? null : Promise.reject(error));

/** REINDEX and DROP INDEX empty the old file when they commit. */
export async function unbuiltIndexes(pgdata: string): Promise<StaleIndex[]> {
  const list = await readBytes(join(pgdata, staleIndexesFile), maxLargeFileBytes).catch(unlessMissing);
  const unbuilt: StaleIndex[] = [];
  for (const index of JSON.parse(String(list ?? "[]")) as StaleIndex[]) {
    if ((await stat(join(pgdata, index.path)).catch(unlessMissing))?.size) unbuilt.push(index);
  }
  return unbuilt;
}

/** Only the primary reports them. */
export async function checkStaleIndexes(pgdata: string): Promise<Finding[]> {
  const unbuilt = await unbuiltIndexes(pgdata);
  if (unbuilt.length === 0 || (await pollControlFile(pgdata))?.state.includes("recovery")) return [];
  const names = unbuilt.slice(0, mostNamed).map(({ name, database }) => `${name} in database "${database}"`);
  const more = unbuilt.length > mostNamed ? `, and ${unbuilt.length - mostNamed} more` : "";
  const problem = `since the major upgrade, these indexes may give wrong results: ${names.join(", ")}${more}`;
  const fix = `Run REINDEX INDEX CONCURRENTLY on each. "${join(pgdata, staleIndexesFile)}" has the full list, with reasons.`;
  return [warning("indexes", "indexes", problem, fix)];
}
