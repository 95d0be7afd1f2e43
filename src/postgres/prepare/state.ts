/** What a rejoin keeps in the state directory beside the lifecycle record. */

import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as v from "valibot";
import { parseLsn } from "../../control/values/lsn.js";
import type { Kept } from "../../lifecycle/record.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { readLifecycle } from "../../storage/lifecycle-file.js";
import { maxLargeFileBytes } from "../../storage/limited-read.js";
import { readControlFile } from "../formats/control-file.js";
import { damageAcceptedFile, unkeptWalFile } from "../state-files.js";
import { readStateFile } from "./state-file.js";

const rewindFile = "rejoin.rewind";
const ownCheckpointFile = "own-checkpoint";
/**
 * Written by each agent for the vote-only agent that runs while the server is down
 * (src/agent/adapters/vote-only-config.ts).
 */
export const voteOnlyFile = "rejoin.agent";

/** Reads a clone's phase from the default state directory, because a clone has no configuration yet. */
export function readClonePhase(pgdata: string): "copy" | "move-in" | null {
  const { journal } = readLifecycle(join(pgdata, "pg_replica"));
  return journal?.kind === "clone" ? journal.phase : null;
}

/** Whether the directory holds a clone that was not finished. */
export function isHalfClone(pgdata: string): boolean {
  return readClonePhase(pgdata) !== null;
}

/** Whether only the state directory says that the data is unusable, because it is held or being replaced. */
export function isDataUnusable(stateDir: string): boolean {
  const { hold, journal } = readLifecycle(stateDir);
  // A command that root runs does not convert the files of an earlier release.
  const isUnconverted = ["rejoin.hold", "rejoin.phase"].some((name) => existsSync(join(stateDir, name)));
  return hold !== undefined || journal !== undefined || isUnconverted;
}

/**
 * Removes the files of a rejoin that ends or is dropped.
 * @param kept set if the node keeps its data
 */
export function removeRejoinFiles(stateDir: string, kept?: Kept): void {
  const names = [
    ...[rewindFile, damageAcceptedFile],
    ...(kept === "given-up" ? [] : [unkeptWalFile]),
    ...(kept === undefined ? [ownCheckpointFile] : []),
  ];
  for (const name of names) removeFileDurably(join(stateDir, name));
}

export function isDamageAccepted(stateDir: string): boolean {
  return existsSync(join(stateDir, damageAcceptedFile));
}

const rewindSchema = v.object({
  format: v.literal(1),
  divergence: v.string(),
  sizes: v.record(v.string(), v.number()),
});

/** What is needed to repeat an interrupted rewind. Without it, the rejoin becomes a re-clone. */
export type RewindRecord = v.InferOutput<typeof rewindSchema>;

export function hasRewindRecord(stateDir: string): boolean {
  return existsSync(join(stateDir, rewindFile));
}

/** It has an entry for every data file, so it can exceed the usual limit on a file's size. */
export function readRewindRecord(stateDir: string): RewindRecord | null {
  return readStateFile(join(stateDir, rewindFile), rewindSchema, maxLargeFileBytes);
}

export function writeRewindRecord(stateDir: string, record: RewindRecord): void {
  replaceFileDurably(join(stateDir, rewindFile), `${JSON.stringify(record)}\n`);
}

export function removeRewindRecord(stateDir: string): void {
  removeFileDurably(join(stateDir, rewindFile));
}

/** Notes the last checkpoint of a server that has run as a primary, before recovery hides that (see `findHintHazard`). */
export function noteOwnCheckpoint(pgdata: string, stateDir: string): void {
  // A base backup has its source's control file, but replay begins at an earlier checkpoint.
  if (existsSync(join(pgdata, "backup_label"))) return;
  try {
    const { state, timeline, redoLsn } = readControlFile(pgdata);
    if (["in production", "shutting down", "shut down"].includes(state))
      writeFileSync(join(stateDir, ownCheckpointFile), `${timeline} ${redoLsn}\n`, { mode: 0o600 });
  } catch {
    // A missing or older note only rules out a few more rewinds, so a full disk or damaged data must not stop the start here.
  }
}

export function readOwnCheckpoint(stateDir: string): { readonly timeline: number; readonly redoLsn: bigint } | null {
  const note = readFileIfThere(join(stateDir, ownCheckpointFile)) ?? "";
  const [, timeline, redoLsn] = /^(\d+) ([0-9A-F]+\/[0-9A-F]+)\n$/.exec(note) ?? [];
  return redoLsn === undefined ? null : { timeline: Number(timeline), redoLsn: parseLsn(redoLsn) };
}
