/**
 * The journal of the clone, rejoin or swap that is replacing a node's data (docs/internals/data-directory.md). A phase is
 * recorded before its work begins, and that work can be repeated. The server refuses to start while the journal exists.
 */

import { join } from "node:path";
import * as v from "valibot";
import { removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import type { Step } from "../directory/entries.js";
import { layoutSchema } from "../directory/layout.js";
import { readStateFile } from "./state-file.js";

/**
 * Why a rejoin kept the node's data. `given-up`: no source was found, and nothing had been destroyed yet. `unchanged`:
 * the node has not diverged from the primary.
 */
export const keptFor = ["given-up", "unchanged"] as const;
export type Kept = (typeof keptFor)[number];

const format = v.literal(1);

const rejoinSchema = v.object({
  format,
  kind: v.literal("rejoin"),
  phase: v.picklist(["recover", "move-out", "ready", "rewind", "apply", "rebuild", "move-in"]),
  /** The directory that `move-in` takes the entries from. */
  from: v.nullable(v.picklist(["staging", "staging.new"])),
  /** True if single-user recovery wrote WAL, in which case "no rewind required" cannot be trusted. */
  recovered: v.boolean(),
  /** Set if `move-in` restores the original data. The agent needs to know, because it counted the node's WAL as lost. */
  kept: v.exactOptional(v.picklist(keptFor)),
});

const journalSchema = v.variant("kind", [
  rejoinSchema,
  v.object({ format, kind: v.literal("clone"), phase: v.picklist(["copy", "move-in"]) }),
  v.object({ format, kind: v.literal("swap"), phase: v.picklist(["move-out", "move-in"]), layout: layoutSchema }),
]);

export type Journal = Readonly<v.InferOutput<typeof journalSchema>>;
export type Phase = Extract<Journal, { kind: "rejoin" }>;
export type PhaseName = Phase["phase"];

/** The journal's path. It must not change, because the library of every release looks for this name. */
export function journalPath(stateDir: string): string {
  return join(stateDir, "rejoin.phase");
}

/** Returns null if the data is not being replaced. @throws PrepareError if the file is invalid */
export function readJournal(stateDir: string): Journal | null {
  return readStateFile(journalPath(stateDir), journalSchema, "PREPARE_BAD_PHASE");
}

export function writeJournal(stateDir: string, journal: Journal, step?: Step): void {
  replaceFileDurably(journalPath(stateDir), `${JSON.stringify(journal)}\n`);
  step?.(`phase:${journal.phase}`);
}

export function removeJournal(stateDir: string): void {
  removeFileDurably(journalPath(stateDir));
}

/** Returns null unless a rejoin has begun. */
export function readPhase(stateDir: string): Phase | null {
  const journal = readJournal(stateDir);
  return journal?.kind === "rejoin" ? journal : null;
}

/** Reads a clone's phase from the default state directory, because a clone has no configuration yet. */
export function readClonePhase(pgdata: string): "copy" | "move-in" | null {
  const journal = readJournal(join(pgdata, "pg_replica"));
  return journal?.kind === "clone" ? journal.phase : null;
}

/** Whether the directory holds a clone that was not finished. */
export function isHalfClone(pgdata: string): boolean {
  return readClonePhase(pgdata) !== null;
}
