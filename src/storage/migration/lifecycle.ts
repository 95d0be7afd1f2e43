/** Merges the files that told `prepare` what to do, up to 0.10.0, into the lifecycle record. */

import { join } from "node:path";
import * as v from "valibot";
import { orderSchema } from "../../lifecycle/order.js";
import { type Lifecycle, lifecycleSchema, outcomeOf } from "../../lifecycle/record.js";
import { damagedLifecycle, formatLifecycle, lifecycleFile, parseLifecycle } from "../lifecycle-file.js";
import type { Change, NodeFiles } from "./types.js";

/** Returns the fields that a file's text sets in the record, which already has those of the files before it. */
type Convert = (text: string, record: Lifecycle) => object;

const noteSchema = v.object({
  token: orderSchema.entries.token,
  unfinished: orderSchema.entries.unfinished,
  source: v.exactOptional(v.object({ node: v.string() })),
});
const restartSchema = v.pipe(v.string(), v.parseJson(), lifecycleSchema.entries.restart.wrapped);

const outcome =
  (ending: "given-up" | "unchanged" | "complete"): Convert =>
  (text, record) => ({ outcome: outcomeOf(record, v.parse(noteSchema, JSON.parse(text)), ending) });

const inStateDirectory: Readonly<Record<string, Convert>> = {
  "rejoin.json": (text) => ({ order: JSON.parse(text) }),
  // Up to 0.4.0, the journal was only for rejoins and had no kind. A clone and a swap each had a file of their own.
  "rejoin.phase": (text) => ({ journal: { kind: "rejoin", ...JSON.parse(text) } }),
  "clone.phase": (text, { journal }) => ({ journal: journal ?? { format: 1, kind: "clone", phase: text.trim() } }),
  "rejoin.layout": (text) => ({ layout: JSON.parse(text) }),
  "rejoin.hold": (hold) => ({ hold }),
  "rejoin.damaged": (damagedSource) => ({ damagedSource }),
  "rejoin.postponed": (text) => {
    const [token, ...reasons] = text.trim().split(" ");
    return { postponed: { token, reasons } };
  },
  "rejoin.complete": outcome("complete"),
  "rejoin.unchanged": outcome("unchanged"),
  "rejoin.given-up": outcome("given-up"),
  // An empty or damaged note has always meant a start as a standby.
  "restart.json": (text) => (v.is(restartSchema, text) ? { restart: v.parse(restartSchema, text) } : {}),
};

/** Today this file exists only after the swap. */
const swapNoteSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ phase: v.picklist(["retire", "move-in"]), layout: v.optional(v.unknown()) }),
);

const fromSwapNote: Convert = (text, { journal }) => {
  const { phase, layout } = v.parse(swapNoteSchema, text);
  if (journal?.kind === "swap") return {};
  return { journal: { format: 1, kind: "swap", phase: phase === "retire" ? "move-out" : phase, layout } };
};

/**
 * The record is written first, and the files are removed in the order in which they were read. Converting those that an
 * interruption has left therefore gives the same record again.
 * @throws StorageError if a file is damaged
 */
export async function planLifecycle(
  { stateDir, pgdata }: NodeFiles,
  readText: (path: string) => Promise<string | undefined>,
): Promise<Change[]> {
  const places = pgdata ? [join(pgdata, "pg_replica"), join(pgdata, "pg_replica.staging")] : [];
  const candidates = [
    ...Object.entries(inStateDirectory).map(([name, convert]) => ({ path: join(stateDir, name), convert })),
    ...places.map((place) => ({ path: join(place, "pgsql_tmp.swap"), convert: fromSwapNote })),
  ];
  const found: Array<{ path: string; convert: Convert; text: string }> = [];
  for (const candidate of candidates) {
    const text = await readText(candidate.path);
    if (text !== undefined && (candidate.convert !== fromSwapNote || v.is(swapNoteSchema, text)))
      found.push({ ...candidate, text });
  }
  if (found.length === 0) return [];

  const path = join(stateDir, lifecycleFile);
  let record = parseLifecycle(path, (await readText(path)) ?? null);
  for (const file of found) {
    try {
      record = v.parse(lifecycleSchema, { ...record, ...file.convert(file.text, record) });
    } catch (error) {
      const [issue] = v.isValiError(error) ? error.issues : [];
      throw damagedLifecycle(file.path, issue ? `${v.getDotPath(issue)}: ${issue.message}` : String(error));
    }
  }
  const fields = Object.keys(record);
  const canWait = fields.every((field) => field === "postponed");
  return [
    ...(fields.length === 0 ? [] : [{ kind: "write", path, text: formatLifecycle(record), canWait } as const]),
    ...found.map((file) => ({ kind: "remove", path: file.path, canWait }) as const),
  ];
}
