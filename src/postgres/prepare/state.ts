/** What `prepare` keeps on disk: the intent (written by the agent), its own phase, and the layout of links. */
import { existsSync, lstatSync, readdirSync, readlinkSync, renameSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import * as v from "valibot";
import { fsyncDirectory, readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { maxLargeFileBytes } from "../../storage/limited-read.js";
import { holdFile, type RejoinIntent } from "../start-orders.js";
import { isMountPoint } from "../volumes/mounts.js";
import { PrepareError } from "./errors.js";

const phases = ["recover", "move-out", "ready", "rewind", "apply", "rebuild", "move-in"] as const;
export type PhaseName = (typeof phases)[number];

/**
 * Why a rejoin kept the node's data. `given-up`: no source was found, and nothing had been destroyed yet. `unchanged`:
 * the node has not diverged from the primary.
 */
const keptFor = ["given-up", "unchanged"] as const;
export type Kept = (typeof keptFor)[number];

/** `complete`: the data are the primary's, rewound or copied. */
const endings = [...keptFor, "complete"] as const;
export type Ending = (typeof endings)[number];

export interface Phase {
  readonly format: 1;
  readonly phase: PhaseName;
  /** Directory under PGDATA/pg_replica that `move-in` takes the entries from. */
  readonly from: "staging" | "staging.new" | null;
  /**
   * Set if `move-in` restores the original data. The agent needs to know, because it counted the node's WAL as lost.
   */
  readonly kept?: Kept;
  /** True if single-user recovery wrote WAL, in which case "no rewind required" cannot be trusted. */
  readonly recovered: boolean;
}

/** Links of the data directory that a rebuild has to make again. Written before anything is moved or deleted. */
export interface Layout {
  readonly format: 1;
  /** PostgreSQL's major version: PG_VERSION is gone while a rebuild is under way. */
  readonly major: number;
  /** Where pg_wal pointed, or itself when a volume is mounted on it; null when it was a directory. */
  readonly walDirectory: string | null;
  /** Tablespace OID to directory. */
  readonly tablespaces: Readonly<Record<string, string>>;
}

const timeline = v.pipe(v.number(), v.integer(), v.minValue(1));
const nodeSchema = v.object({ node: v.string(), dsn: v.string() });
const intentSchema = v.object({
  format: v.literal(1),
  token: v.string(),
  source: nodeSchema,
  candidates: v.exactOptional(v.array(nodeSchema)),
  method: v.picklist(["rewind", "rebuild"]),
  inStandbyCluster: v.exactOptional(v.boolean()),
  why: v.string(),
  nearby: v.exactOptional(v.array(v.string())),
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
const phaseSchema = v.object({
  format: v.literal(1),
  phase: v.picklist(phases),
  from: v.nullable(v.picklist(["staging", "staging.new"])),
  recovered: v.boolean(),
  kept: v.exactOptional(v.picklist(keptFor)),
});
const noteSchema = v.object({ token: v.string(), unfinished: v.optional(v.string()) });
export const layoutSchema = v.object({
  format: v.literal(1),
  major: v.number(),
  walDirectory: v.nullable(v.string()),
  tablespaces: v.record(v.string(), v.string()),
});

const intentFile = "rejoin.json";
const phaseFile = "rejoin.phase";
const layoutFile = "rejoin.layout";
const journalFile = "rejoin.rewind";
const postponedFile = "rejoin.postponed";
const noteFile = (ending: Ending) => `rejoin.${ending}`;
/**
 * Written by each agent for the vote-only agent that runs while the server is down
 * (src/agent/process/vote-only-config.ts).
 */
export const voteOnlyFile = "rejoin.agent";

/** Returns null if no rejoin is pending. @throws PrepareError if the file is invalid */
export function readIntent(stateDir: string): RejoinIntent | null {
  return readJson(join(stateDir, intentFile), intentSchema, "PREPARE_BAD_INTENT");
}

export function writeIntent(stateDir: string, intent: RejoinIntent): void {
  replaceFileDurably(join(stateDir, intentFile), `${JSON.stringify(intent, null, 2)}\n`);
}

/** Forgets a rejoin whose data is gone. */
export function abandonRejoin(stateDir: string): void {
  for (const name of [phaseFile, journalFile, postponedFile]) removeFileDurably(join(stateDir, name));
}

/** Forgets a rejoin entirely, because a swap replaces the data. */
export function dropRejoin(stateDir: string): void {
  abandonRejoin(stateDir);
  for (const name of [intentFile, layoutFile]) removeFileDurably(join(stateDir, name));
}

/** True if a held agent must decide before anything else is done. A rejoin that it has requested goes ahead. */
export function isHeld(stateDir: string): boolean {
  const path = join(stateDir, holdFile);
  if (!existsSync(path)) return false;
  const phase = readPhase(stateDir)?.phase;
  return phase !== "apply" && phase !== "move-in" && readIntent(stateDir)?.hold !== readFileIfThere(path);
}

export function readPhase(stateDir: string): Phase | null {
  return readJson(join(stateDir, phaseFile), phaseSchema, "PREPARE_BAD_PHASE");
}

export function writePhase(stateDir: string, phase: Phase): void {
  replaceFileDurably(join(stateDir, phaseFile), `${JSON.stringify(phase)}\n`);
}

export function readLayout(stateDir: string): Layout | null {
  return readJson(join(stateDir, layoutFile), layoutSchema, "PREPARE_BAD_PHASE");
}

export function writeLayout(stateDir: string, layout: Layout): void {
  replaceFileDurably(join(stateDir, layoutFile), `${JSON.stringify(layout)}\n`);
}

const journalSchema = v.object({
  format: v.literal(1),
  divergence: v.string(),
  sizes: v.record(v.string(), v.number()),
});

/** What is needed to repeat an interrupted rewind. Version 0.1.0 wrote none. */
export type Journal = v.InferOutput<typeof journalSchema>;

export function hasJournal(stateDir: string): boolean {
  return existsSync(join(stateDir, journalFile));
}

/** It has an entry for every data file, so it can exceed the usual limit on a file's size. */
export function readJournal(stateDir: string): Journal | null {
  return readJson(join(stateDir, journalFile), journalSchema, "PREPARE_BAD_PHASE", maxLargeFileBytes);
}

export function writeJournal(stateDir: string, journal: Journal): void {
  replaceFileDurably(join(stateDir, journalFile), `${JSON.stringify(journal)}\n`);
}

export function removeJournal(stateDir: string): void {
  removeFileDurably(join(stateDir, journalFile));
}

/** A reason for giving up that the next rejoin under the same token has to know about. */
export type Postponement = "unclean" | "superseded" | "copy-failed";

function readPostponed(stateDir: string, token: string): string[] {
  const [under, ...reasons] = (readFileIfThere(join(stateDir, postponedFile)) ?? "").trim().split(" ");
  return under === token ? reasons : [];
}

export function wasPostponed(stateDir: string, token: string, reason: Postponement): boolean {
  return readPostponed(stateDir, token).includes(reason);
}

export function notePostponed(stateDir: string, token: string, reason: Postponement): void {
  const words = new Set([token, ...readPostponed(stateDir, token), reason]);
  replaceFileDurably(join(stateDir, postponedFile), `${[...words].join(" ")}\n`);
}

/** How a rejoin under `token` ended. */
export interface RejoinNote {
  readonly ending: Ending;
  readonly token: string;
  /** As in the intent. */
  readonly unfinished: string | null;
  /** Set if a full copy has failed under this token, including one that replaced a rewind. */
  readonly hasCopyFailed?: true;
}

/**
 * Returns the note from the last `prepare`, or null if there is none or the agent has consumed it.
 * @throws PrepareError
 */
export function readRejoinNote(stateDir: string): RejoinNote | null {
  for (const ending of endings) {
    const found = readJson(join(stateDir, noteFile(ending)), noteSchema, "PREPARE_BAD_INTENT");
    if (found === null) continue;
    const { token, unfinished = null } = found;
    return { ending, token, unfinished, ...(wasPostponed(stateDir, token, "copy-failed") && { hasCopyFailed: true }) };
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
  if (!existsSync(intent) || existsSync(join(stateDir, phaseFile))) return false;
  removeFileDurably(intent);
  return true;
}

/** Finishes a rejoin. The phase is removed last; until then every step can safely be repeated. */
export function clearState(stateDir: string, kept: Kept | undefined, step: (name: string) => void): void {
  removeFileDurably(join(stateDir, layoutFile));
  removeJournal(stateDir);
  if (kept !== "given-up") removeFileDurably(join(stateDir, postponedFile));
  leaveNote(stateDir, kept ?? "complete");
  step("intent-removed");
  removeFileDurably(join(stateDir, phaseFile));
}

function readJson<T>(
  path: string,
  schema: v.GenericSchema<unknown, T>,
  code: "PREPARE_BAD_INTENT" | "PREPARE_BAD_PHASE",
  limit?: number,
): T | null {
  const text = readFileIfThere(path, limit);
  if (text === null) return null;
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw new PrepareError(code, `${path} is not JSON: ${String(error)}`, { cause: error });
  }
  const result = v.safeParse(schema, value);
  if (result.success) return result.output;
  const issue = result.issues[0];
  throw new PrepareError(code, `${path}: ${v.getDotPath(issue) ?? "content"}: ${issue.message}`);
}

/** Reads the links of a data directory whose entries are all in place. */
export function surveyLayout(pgdata: string, major: number): Layout {
  const path = join(pgdata, "pg_wal");
  const wal = linkTarget(path) ?? (isMountPoint(path) ? path : null);
  const tablespaces: Record<string, string> = {};
  const links = join(pgdata, "pg_tblspc");
  for (const oid of existsSync(links) ? readdirSync(links) : []) {
    // In-place tablespaces, used by PostgreSQL's tests, are plain directories and move with the rest.
    const target = linkTarget(join(links, oid));
    if (target !== null) tablespaces[oid] = target;
  }
  return { format: 1, major, walDirectory: wal, tablespaces };
}

function linkTarget(path: string): string | null {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return null;
  return resolve(dirname(path), readlinkSync(path));
}
