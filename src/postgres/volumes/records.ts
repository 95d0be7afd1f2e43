/** The file in the state directory that remembers each tablespace's directory and condition. */
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import * as v from "valibot";
import { judgeVolumes, type VolumeRecord, volumeConditions } from "../../control/server/volumes/condition.js";
import { writeFileAtomically } from "../../storage/disk.js";
import { isMissing, removeFileDurably } from "../../storage/durable-file.js";
import { readText } from "../../storage/limited-read.js";
import { observeTablespaces } from "./observe.js";

const recordsFile = "tablespaces.json";

const recordsSchema = v.array(
  v.object({
    id: v.string(),
    path: v.string(),
    directory: v.nullable(v.object({ inode: v.nullable(v.string()), bornMs: v.nullable(v.number()) })),
    holdsData: v.boolean(),
    condition: v.picklist(volumeConditions),
  }),
);

/** @throws if the file exists but cannot be used */
export async function readTablespaceRecords(stateDir: string): Promise<VolumeRecord[]> {
  const path = join(stateDir, recordsFile);
  const text = await readText(path).catch((error: unknown) => (isMissing(error) ? "[]" : Promise.reject(error)));
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), recordsSchema), text);
  if (parsed.success) return parsed.output;
  throw new Error(`file "${path}" is damaged`);
}

export function writeTablespaceRecords(stateDir: string, records: readonly VolumeRecord[]): Promise<void> {
  return writeFileAtomically(join(stateDir, recordsFile), `${JSON.stringify(records)}\n`);
}

/** Call when a full copy replaces the data. */
export function forgetTablespaceRecords(stateDir: string): void {
  removeFileDurably(join(stateDir, recordsFile));
}

/** Records the tablespaces of a stopped server. Once it has started, replay may create a missing one at any moment. */
export async function recordTablespaces(pgdata: string, stateDir: string, major: number): Promise<VolumeRecord[]> {
  const before = await readTablespaceRecords(stateDir);
  const seen = await observeTablespaces(pgdata, major);
  if (seen === null) return before;
  const records = judgeVolumes(before, seen, { isReplaying: true, stoppedUntilMs: Number.POSITIVE_INFINITY });
  if (!isDeepStrictEqual(records, before)) await writeTablespaceRecords(stateDir, records);
  return records;
}
