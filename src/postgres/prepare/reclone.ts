/** Replaces the node's data with a full copy of the primary. */

import { rmSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { leaveCopiedWalToItsSource } from "../archive-status.js";
import { runBaseBackup, ToolError } from "../tools.js";
import type { RejoinIntent } from "../types.js";
import { deleteEntries, emptyDirectory } from "./entries.js";
import { PrepareError } from "./errors.js";
import type { PrepareOutcome } from "./prepare.js";
import type { Rejoin } from "./rejoin.js";
import type { Source } from "./source.js";
import { emptySpaces, settleSpaces, spaceMapping } from "./spaces.js";
import { type Layout, readLayout, surveyLayout, writeLayout } from "./state.js";

export async function reclone(rejoin: Rejoin, intent: RejoinIntent, reason: string): Promise<PrepareOutcome> {
  rejoin.options.log("warning", `full copy: ${reason}`);
  const source = await rejoin.findSource(intent);
  // Before the first rename nothing was written down yet; later the links may be the source's already.
  const isUntouched = rejoin.phase.phase === "recover" || readLayout(rejoin.stateDir) === null;
  const before = isUntouched ? surveyLayout(rejoin.pgdata, rejoin.major()) : rejoin.layout();
  rmSync(rejoin.stagingNew, { recursive: true, force: true });
  const layout = { ...before, tablespaces: await rejoin.placeSpaces(source, before) };
  // A killed copy may have filled the disk: nothing is written that is there already.
  if (isUntouched || !isDeepStrictEqual(layout, before)) writeLayout(rejoin.stateDir, layout);
  if (rejoin.phase.phase !== "rebuild") rejoin.enter("rebuild");
  deleteOldData(rejoin, layout);
  rejoin.step("deleted");
  rejoin.info(`copying everything from ${source.node}`);
  try {
    await copy(rejoin, source, layout);
  } catch (error) {
    if (!(error instanceof ToolError) || error.code === "TOOL_NOT_FOUND") throw error;
    if (!(await isReplaced(rejoin, source, intent))) throw error;
    return reclone(rejoin, intent, `${source.node} is not the primary any more: ${error.message}`);
  }
  rejoin.enter("move-in", "staging.new");
  rejoin.moveIn();
  return { action: "rebuilt", why: `${rejoin.why}; full copy: ${reason}`, sourceNode: source.node };
}

/**
 * After a switchover the server that was copied is away for a moment. A new run would take the vote of this node away at the same
 * time (`Assistant`), and the next primary its majority.
 */
async function isReplaced(rejoin: Rejoin, { node, timeline }: Source, intent: RejoinIntent): Promise<boolean> {
  const next = await rejoin.findSource(intent);
  return next.node !== node || next.timeline !== timeline;
}

function deleteOldData(rejoin: Rejoin, layout: Layout): void {
  deleteEntries(rejoin.pgdata);
  rmSync(rejoin.staging, { recursive: true, force: true });
  if (layout.walDirectory !== null) emptyDirectory(layout.walDirectory);
  emptySpaces(rejoin.pgdata, layout);
}

async function copy(rejoin: Rejoin, source: Source, layout: Layout): Promise<void> {
  rejoin.makeDirectory(rejoin.stagingNew);
  await runBaseBackup({
    ...rejoin.tool,
    sourceDsn: source.dsn,
    target: rejoin.stagingNew,
    walDirectory: layout.walDirectory ?? undefined,
    tablespaces: spaceMapping(rejoin.pgdata, source.tablespaces, layout.tablespaces),
    maxRateKb: rejoin.options.maxRateKb ?? 0,
    warn: (message) => rejoin.options.log("warning", message),
    onProgress: rejoin.progress("rebuild"),
  });
  const control = rejoin.readControl(rejoin.stagingNew);
  if (typeof control === "string") throw new PrepareError("PREPARE_REBUILD_FAILED", `the copy is unusable: ${control}`);
  settleSpaces(rejoin.pgdata, rejoin.stagingNew, source.tablespaces.keys(), layout.tablespaces);
  leaveCopiedWalToItsSource(rejoin.stagingNew);
}
