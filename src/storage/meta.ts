/** The `meta` file identifies the node that owns a state directory (docs/internals/decisions.md D3, D4). */

import { stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import * as v from "valibot";
import { enrollAgain } from "../control/diagnosis/exclusion.js";
import { describeIssues } from "../control/errors.js";
import { decodeCheckedJson, readCheckedJson, writeCheckedJson } from "./checked-json.js";
import { realDisk } from "./disk.js";
import { attempt, corrupt, newIdentityHint, StorageError } from "./errors.js";
import { openRaftStorage, prepareDirectory, statePaths } from "./file-storage.js";
import type { Meta } from "./types.js";

const metaSchema = v.object({
  format: v.literal(1),
  nodeName: v.pipe(v.string(), v.nonEmpty()),
  incarnation: v.pipe(v.string(), v.nonEmpty()),
  clusterId: v.string(),
  systemIdentifier: v.string(),
  raftId: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
});

function metaPath(dir: string): string {
  return join(dir, "meta");
}

/**
 * @returns null when the directory is not formatted.
 * @throws StorageError STORAGE_CORRUPT, STORAGE_FORMAT, STORAGE_IO; nothing is changed.
 */
export async function readMeta(dir: string): Promise<Meta | null> {
  const path = metaPath(dir);
  const value = await readCheckedJson(path);
  return value === null ? null : parseMeta(path, value);
}

/** Pure. @throws StorageError */
export function decodeMeta(path: string, bytes: Buffer): Meta {
  return parseMeta(path, decodeCheckedJson(path, bytes));
}

function parseMeta(path: string, value: unknown): Meta {
  const parsed = v.safeParse(metaSchema, value);
  if (parsed.success) return parsed.output;
  checkFormat(path, value);
  throw corrupt(path, `it does not describe a node: ${describeIssues(parsed.issues)}`);
}

/** A later version may add a format; say so instead of calling it damage. */
export function checkFormat(path: string, value: unknown): void {
  const format = v.safeParse(v.object({ format: v.number() }), value);
  if (!format.success || format.output.format === 1) return;
  throw new StorageError(
    "STORAGE_FORMAT",
    path,
    `it has format ${format.output.format}, but this program supports format 1`,
    "Start the version of pg_replica that wrote it.",
  );
}

/**
 * Makes an unused directory (0700) the state directory of one node. `meta` is written last: a directory that has it
 * has a Raft log too, so a missing log can later be recognized as lost.
 *
 * @param home where the files will be used, when not here.
 * @throws StorageError STORAGE_IN_USE when the directory is formatted or holds Raft state.
 */
export async function formatStateDir(dir: string, meta: Meta, home = dir): Promise<void> {
  const path = metaPath(dir);
  await prepareDirectory(dir, [path]);
  const existing = await readMeta(dir);
  if (existing !== null) {
    throw new StorageError(
      "STORAGE_IN_USE",
      path,
      `the directory is already formatted for node "${existing.nodeName}"`,
      "Use it as it is, or move the whole state directory aside to start over.",
    );
  }
  await refuseNodeState(dir);
  const storage = await openRaftStorage(dir);
  const { hardState, entries, snapshot } = storage.initial;
  await storage.close();
  if (hardState.term !== 0 || entries.length > 0 || snapshot.index !== 0) {
    throw new StorageError(
      "STORAGE_IN_USE",
      statePaths(dir).log,
      "the directory holds Raft state but no meta file",
      newIdentityHint,
    );
  }
  // The process that created the directory may have been killed before syncing its parent.
  await attempt(dirname(dir), "syncing the directory", () => realDisk.syncDirectory(dirname(dir)));
  await storeMeta(dir, meta, home);
}

async function refuseNodeState(dir: string): Promise<void> {
  const path = join(dir, "node-state");
  if (!(await attempt(path, "reading", () => realDisk.exists(path)))) return;
  throw new StorageError(
    "STORAGE_IN_USE",
    path,
    "the directory holds pledges of a node but no meta file",
    newIdentityHint,
  );
}

/**
 * Completes the identity. The name and incarnation never change, and the cluster ID and Raft ID can each be set
 * once. The system identifier changes with a major upgrade. Also records `dir` as the original.
 * @throws StorageError STORAGE_FOREIGN if a value would change, or STORAGE_MISSING if the directory is not formatted
 */
export async function writeMeta(dir: string, meta: Meta): Promise<void> {
  const path = metaPath(dir);
  const existing = await readMeta(dir);
  if (existing === null) {
    throw new StorageError("STORAGE_MISSING", path, "the state directory is not formatted", "Format it first.");
  }
  for (const key of ["nodeName", "incarnation", "clusterId", "raftId"] as const) {
    const before = existing[key];
    const open = before === "" || before === 0;
    if (open || before === meta[key]) continue;
    throw new StorageError(
      "STORAGE_FOREIGN",
      path,
      `${key} would change from "${before}" to "${meta[key]}"`,
      `A node's identity cannot be changed. ${newIdentityHint}`,
    );
  }
  await storeMeta(dir, meta);
}

/** Validates the data before writing it, and verifies it by reading it back. */
async function storeMeta(dir: string, meta: Meta, home = dir): Promise<void> {
  const path = metaPath(dir);
  const checked = parseMeta(path, meta);
  await writeCheckedJson(path, { ...checked, ...(await placeOf(home)) });
  const back = parseMeta(path, await readCheckedJson(path));
  if (JSON.stringify(back) !== JSON.stringify(checked))
    throw corrupt(path, "it reads back differently from what was written");
}

/**
 * Identifies the directory that `meta` was written for, by inode and birth time in nanoseconds ("" if unknown). It is
 * stored alongside {@link Meta}.
 */
const placeSchema = v.object({ directory: v.string(), born: v.string() });
type Place = v.InferOutput<typeof placeSchema>;

/**
 * Refuses a copy of a state directory (a copied data directory, a restored backup): under one identity two nodes would
 * vote twice, and an older copy has forgotten what it voted and acknowledged. A copy has another inode number or, on an
 * identically provisioned machine, at least another birth time.
 *
 * @throws StorageError STORAGE_FOREIGN
 */
export async function refuseCopy(dir: string): Promise<void> {
  const difference = await describeCopy(dir);
  if (difference === null) return;
  throw new StorageError(
    "STORAGE_FOREIGN",
    metaPath(dir),
    `this state directory is a copy or was restored, and a node's identity must not be used twice: ${difference}`,
    `If you moved the stopped node to another disk, run "pg_replica confirm-move" on it. If the original is still in use, make this copy a cluster of its own with "pg_replica confirm-copy", or create another node with "pg_replica join". A node restored from a backup needs a new identity. ${newIdentityHint} To have setup do that, ${enrollAgain}.`,
  );
}

/** Returns how the directory differs from the one that `meta` was written for, or null if it is that one. */
export async function describeCopy(dir: string): Promise<string | null> {
  const place = v.safeParse(placeSchema, await readCheckedJson(metaPath(dir)));
  // The file does not exist yet.
  if (!place.success) return null;
  const made = place.output;
  const found = await placeOf(dir);
  const differs = (key: keyof Place) => made[key] !== "" && found[key] !== "" && made[key] !== found[key];
  if (!differs("directory") && !differs("born")) return null;
  return `the original was ${describePlace(made)}, but this one is ${describePlace(found)}`;
}

/** Stays the same when the directory is renamed or its file system is mounted elsewhere. */
async function placeOf(dir: string): Promise<Place> {
  const { ino, birthtimeNs, ctimeNs } = await attempt(dir, "reading", () => stat(dir, { bigint: true }));
  // File systems without birth times report 0 or the change time.
  const isKept = birthtimeNs > 0n && birthtimeNs !== ctimeNs;
  return { directory: String(ino), born: isKept ? String(birthtimeNs) : "" };
}

function describePlace({ directory, born }: Place): string {
  return `inode ${directory}${born === "" ? "" : ` of ${new Date(Number(born) / 1e6).toISOString()}`}`;
}

export interface ExpectedIdentity {
  readonly nodeName?: string;
  readonly systemIdentifier?: string;
  readonly clusterId?: string;
}

const expectedNames = [
  ["nodeName", "node", "pg_replica.node_id"],
  ["systemIdentifier", "the server with system identifier", "the data directory"],
  ["clusterId", "cluster", "the cluster"],
] as const;

/**
 * Refuses a state directory of another node, server or cluster, naming both. Fields that are not set in `meta` match
 * anything.
 *
 * @throws StorageError STORAGE_FOREIGN
 */
export function checkMeta(meta: Meta, expected: ExpectedIdentity): void {
  for (const [key, noun, source] of expectedNames) {
    const want = expected[key];
    if (want === undefined || want === "" || meta[key] === "" || meta[key] === want) continue;
    throw new StorageError(
      "STORAGE_FOREIGN",
      "meta",
      `the state directory belongs to ${noun} "${meta[key]}", but ${source} says "${want}"`,
      "Correct the setting (pg_replica.node_id, pg_replica.state_dir), or move the state directory aside and join again.",
    );
  }
}
