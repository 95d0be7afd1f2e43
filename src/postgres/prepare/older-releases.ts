/** Up to release 0.4.0, a clone and a swap each had a journal of their own. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import * as v from "valibot";
import { readFileIfThere, removeFileDurably } from "../../storage/durable-file.js";
import { type Layout, layoutSchema } from "../directory/layout.js";
import { swapFile } from "../directory/places.js";
import { PrepareError } from "./errors.js";
import { readStateFile } from "./state-file.js";

const cloneFile = (stateDir: string) => join(stateDir, "clone.phase");

/** @throws PrepareError */
export function readOlderClone(stateDir: string): "copy" | "move-in" | null {
  const phase = readFileIfThere(cloneFile(stateDir))?.trim();
  if (phase === undefined) return null;
  if (phase === "copy" || phase === "move-in") return phase;
  throw new PrepareError(
    "CLONE_DAMAGED_PHASE",
    `${cloneFile(stateDir)} is damaged: move the directory aside and join again`,
  );
}

export function removeOlderClone(stateDir: string): void {
  if (existsSync(cloneFile(stateDir))) removeFileDurably(cloneFile(stateDir));
}

const swapSchema = v.object({
  phase: v.optional(v.picklist(["retire", "move-in", "done"]), "done"),
  layout: layoutSchema,
});

/** Returns an unfinished swap. Its journal was the file that now only describes a finished one. @throws PrepareError */
export function readOlderSwap(
  pgdata: string,
): { readonly phase: "move-out" | "move-in"; readonly layout: Layout } | null {
  const swap = readStateFile(swapFile(pgdata), swapSchema, "PREPARE_BAD_PHASE");
  if (swap === null || swap.phase === "done") return null;
  return { phase: swap.phase === "retire" ? "move-out" : "move-in", layout: swap.layout };
}
