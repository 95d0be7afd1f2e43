/** What a rejoin keeps beside the journal: the intent (written by the agent), the layout of links, and its result. */

import { existsSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as v from "valibot";
import { parseLsn } from "../../control/values/lsn.js";
import { fsyncDirectory, readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { maxLargeFileBytes } from "../../storage/limited-read.js";
import type { Layout } from "../directory/layout.js";
import { layoutSchema } from "../directory/layout.js";
import { readControlFile } from "../formats/control-file.js";
import { damageAcceptedFile, damagedSourceFile, holdFile, type RejoinIntent, unkeptWalFile } from "../start-orders.js";
import type { Kept } from "./journal.js";
import { journalPath, keptFor, readJournal, removeJournal } from "./journal.js";
import { readStateFile } from "./state-file.js";

/** `complete`: the data are the primary's, rewound or re-cloned. */
const endings = [...keptFor, "complete"] as const;
export type Ending = (typeof endings)[number];

const timeline = v.pipe(v.number(), v.integer(), v.minValue(1));
const nodeSchema = v.object({ node: v.string(), dsn: v.string() });
const intentSchema = v.object({
  format: v.literal(1),
  token: v.string(),
  source: nodeSchema,
  candidates: v.exactOptional(v.array(nodeSchema)),
  method: v.picklist(["restart", "rewind", "rebuild"]),
  inStandbyCluster: v.exactOptional(v.boolean()),
  sourceStartedAt: v.exactOptional(v.string()),
  why: v.string(),
  nearby: v.exactOptional(v.array(v.string())),
  suspects: v.exactOptional(v.array(v.string())),
  isRequested: v.exactOptional(v.boolean()),
  copyNeedsTurn: v.exactOptional(v.boolean()),
  copyNeedsChecks: v.exactOptional(v.boolean()),
  walMayExpire: v.exactOptional(v.boolean()),
  cloneSource: v.exactOptional(v.string()),
  node: v.exactOptional(v.string()),
  clusterId: v.exactOptional(v.string()),
  unfinished: v.exactOptional(v.string()),
  timeline,
  sharedTimeline: v.exactOptional(timeline),
  unpromotedOn: v.exactOptional(timeline),
  systemIdentifier: v.pipe(v.string(), v.regex(/^\d+$/)),
  major: v.exactOptional(v.number()),
  hold: v.exactOptional(v.string()),
});
const noteSchema = v.object({
  token: v.string(),
  unfinished: v.optional(v.string()),
  source: v.optional(v.object({ node: v.string() })),
});

const intentFile = "rejoin.json";
const layoutFile = "rejoin.layout";
const rewindFile = "rejoin.rewind";
const ownCheckpointFile = "own-checkpoint";
const postponedFile = "rejoin.postponed";
const noteFile = (ending: Ending) => `rejoin.${ending}`;
/**
 * Written by each agent for the vote-only agent that runs while the server is down
 * (src/agent/adapters/vote-only-config.ts).
 */
export const voteOnlyFile = "rejoin.agent";

/** Returns null if no rejoin is pending. @throws PrepareError if the file is invalid */
export function readIntent(stateDir: string): RejoinIntent | null {
  return readStateFile(join(stateDir, intentFile), intentSchema, "PREPARE_BAD_INTENT");
}

export function writeIntent(stateDir: string, intent: RejoinIntent): void {
  replaceFileDurably(join(stateDir, intentFile), `${JSON.stringify(intent, null, 2)}\n`);
}

/** Forgets the progress of a rejoin or swap whose data is gone. */
export function abandonRejoin(stateDir: string): void {
  removeJournal(stateDir);
  for (const name of [rewindFile, postponedFile, unkeptWalFile]) removeFileDurably(join(stateDir, name));
  forgetDamagedSource(stateDir);
}

/** Forgets a rejoin from which a swap has taken over the journal. */
export function dropRejoin(stateDir: string): void {
  for (const name of [intentFile, rewindFile, postponedFile, unkeptWalFile, layoutFile])
    removeFileDurably(join(stateDir, name));
  forgetDamagedSource(stateDir);
}

export function noteDamagedSource(stateDir: string, source: string): void {
  replaceFileDurably(join(stateDir, damagedSourceFile), source);
}

export function isDamageAccepted(stateDir: string): boolean {
  return existsSync(join(stateDir, damageAcceptedFile));
}

/** Also ends the operator's consent, unless it was given for the source `unless`. */
export function forgetDamagedSource(stateDir: string, unless?: string): void {
  if (readFileIfThere(join(stateDir, damagedSourceFile)) === unless) return;
  for (const name of [damageAcceptedFile, damagedSourceFile]) removeFileDurably(join(stateDir, name));
}

/** True if a blocked agent must decide before anything else is done. A rejoin that it has requested goes ahead. */
export function isHeld(stateDir: string): boolean {
  const path = join(stateDir, holdFile);
  if (!existsSync(path)) return false;
  const { kind, phase } = readJournal(stateDir) ?? {};
  if (kind === "swap") return true;
  return phase !== "apply" && phase !== "move-in" && readIntent(stateDir)?.hold !== readFileIfThere(path);
}

export function readLayout(stateDir: string): Layout | null {
  return readStateFile(join(stateDir, layoutFile), layoutSchema, "PREPARE_BAD_PHASE");
}

export function writeLayout(stateDir: string, layout: Layout): void {
  replaceFileDurably(join(stateDir, layoutFile), `${JSON.stringify(layout)}\n`);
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
  return readStateFile(join(stateDir, rewindFile), rewindSchema, "PREPARE_BAD_PHASE", maxLargeFileBytes);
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

/** A reason for giving up that the next rejoin under the same token has to know about. */
export type Postponement = "unclean" | "superseded" | "copy-failed" | "source-damaged";

function readPostponed(stateDir: string, token: string): string[] {
  const [under, ...reasons] = (readFileIfThere(join(stateDir, postponedFile)) ?? "").trim().split(" ");
  return under === token ? reasons : [];
}

export function wasPostponed(stateDir: string, token: string, reason: Postponement): boolean {
  return readPostponed(stateDir, token).includes(reason);
}

export function notePostponed(stateDir: string, token: string, reason: Postponement): void {
  // The source may have been repaired since an earlier attempt.
  const earlier = readPostponed(stateDir, token).filter((word) => word !== "source-damaged");
  const words = new Set([token, ...earlier, reason]);
  replaceFileDurably(join(stateDir, postponedFile), `${[...words].join(" ")}\n`);
}

/** How a rejoin under `token` ended. */
export interface RejoinNote {
  readonly ending: Ending;
  readonly token: string;
  /** As in the intent. */
  readonly unfinished: string | null;
  /** Set if a re-clone has failed under this token, including one that replaced a rewind. */
  readonly hasRecloneFailed?: true;
  /** The name of the source, if that re-clone failed on a bad checksum. */
  readonly damagedSource?: string;
}

/**
 * Returns the note from the last `prepare`, or null if there is none or the agent has consumed it.
 * @throws PrepareError
 */
export function readRejoinNote(stateDir: string): RejoinNote | null {
  for (const ending of endings) {
    const found = readStateFile(join(stateDir, noteFile(ending)), noteSchema, "PREPARE_BAD_INTENT");
    if (found === null) continue;
    const { token, unfinished = null, source } = found;
    return {
      ending,
      token,
      unfinished,
      ...(wasPostponed(stateDir, token, "copy-failed") && { hasRecloneFailed: true }),
      ...(source && wasPostponed(stateDir, token, "source-damaged") && { damagedSource: source.node }),
    };
  }
  return null;
}

export function forgetRejoinNote(stateDir: string): void {
  for (const ending of endings) removeFileDurably(join(stateDir, noteFile(ending)));
}

/**
 * Atomically turns the intent into the note for the agent, so that a crash leaves exactly one of them. Any earlier note
 * is replaced, even if unread.
 */
export function leaveNote(stateDir: string, ending: Ending): void {
  const intent = join(stateDir, intentFile);
  const hold = ending === "given-up" ? undefined : readIntent(stateDir)?.hold;
  if (existsSync(intent)) {
    forgetRejoinNote(stateDir);
    // Unchanged data of an earlier generation may end before the new one begins, so it does not count until it has the marker.
    renameSync(intent, join(stateDir, noteFile(hold === undefined ? ending : "complete")));
  }
  fsyncDirectory(stateDir);
  if (hold === readFileIfThere(join(stateDir, holdFile))) removeFileDurably(join(stateDir, holdFile));
}

/** Removes an intent on which `prepare` has not begun to act. Returns true if there was one. */
export function withdrawIntent(stateDir: string): boolean {
  const intent = join(stateDir, intentFile);
  if (!existsSync(intent) || existsSync(journalPath(stateDir))) return false;
  removeFileDurably(intent);
  return true;
}

/** Finishes a rejoin. The journal is removed last; until then every step can safely be repeated. */
export function clearState(stateDir: string, kept: Kept | undefined, step: (name: string) => void): void {
  removeFileDurably(join(stateDir, layoutFile));
  removeRewindRecord(stateDir);
  forgetDamagedSource(stateDir);
  if (kept === undefined) removeFileDurably(join(stateDir, ownCheckpointFile));
  if (kept !== "given-up") for (const name of [postponedFile, unkeptWalFile]) removeFileDurably(join(stateDir, name));
  leaveNote(stateDir, kept ?? "complete");
  step("intent-removed");
  removeJournal(stateDir);
}
