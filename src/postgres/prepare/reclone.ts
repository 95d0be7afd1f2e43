/**
 * Replaces the node's data with a full copy of the primary. Usable data is deleted only after a base backup of the source
 * has succeeded: the copy itself if it fits beside the old data, and otherwise a trial backup that is discarded.
 */

import { existsSync, statfsSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { describeError } from "../../control/errors.js";
import { errorCode } from "../../storage/errors.js";
import { runBaseBackup, ToolError } from "../server/tools.js";
import type { RejoinIntent } from "../types.js";
import { leaveCopiedWalToItsSource } from "../wal/archive-status.js";
import { runTrialBackup, whyNotCopyable } from "./copy-check.js";
import { deleteEntries, moveIn, ownEntries } from "./entries.js";
import { PrepareError } from "./errors.js";
import type { PrepareOutcome } from "./prepare.js";
import type { Rejoin } from "./rejoin.js";
import { connected, type Source } from "./source.js";
import { emptySpaces, incoming, settleSpaces, settleVolume, spaceMapping } from "./spaces.js";
import { type Layout, notePostponed, readLayout, surveyLayout, wasPostponed, writeLayout } from "./state.js";
import { removeDataIn } from "./strays.js";

/** Space to leave on each volume beside both copies, for WAL and growth. */
const reserveBytes = 2 ** 30;
const growthFactor = 1.2;

export async function reclone(rejoin: Rejoin, intent: RejoinIntent, reason: string): Promise<PrepareOutcome> {
  rejoin.removeScratch();
  const check = { isStopped: true, files: wasPostponed(rejoin.stateDir, intent.token, "copy-failed") };
  const source = await rejoin.findSource(intent, async ({ dsn }) => {
    const why = await whyNotCopyable(dsn, check);
    return why === null ? null : `it cannot be copied: ${why}`;
  });
  rejoin.options.log("warning", `full copy: ${reason.replace(/\s*\n\s*/g, " ")}`);
  const layout = await planLayout(rejoin, source);
  try {
    await copy(rejoin, source, layout);
  } catch (error) {
    if (error instanceof PrepareError || errorCode(error) === "TOOL_NOT_FOUND") throw error;
    rejoin.removeScratch();
    // Continue in this run after a switchover: exiting would also stop the vote-only agent, which the election may need.
    const next = await rejoin.findSource(intent);
    if (next.node !== source.node || next.timeline !== source.timeline) {
      return reclone(rejoin, intent, `${source.node} is not the primary any more: ${describeError(error)}`);
    }
    if (!rejoin.isIntact()) throw error;
    notePostponed(rejoin.stateDir, intent.token, "copy-failed");
    const message = `could not copy ${source.node}, so this node keeps its data: ${describeError(error)}`;
    throw new PrepareError("PREPARE_SOURCE_NOT_READY", message, { cause: error });
  }
  settleSpaces(rejoin.pgdata, rejoin.stagingNew, source.tablespaces.keys(), layout.tablespaces);
  if (layout.walDirectory !== null) settleVolume(rejoin.pgdata, layout.walDirectory, join(rejoin.stagingNew, "pg_wal"));
  leaveCopiedWalToItsSource(rejoin.stagingNew);
  rejoin.enter("move-in", "staging.new");
  rejoin.moveIn();
  const why = reason === rejoin.why ? reason : `${rejoin.why}; full copy: ${reason}`;
  return { action: "rebuilt", why, sourceNode: source.node };
}

async function planLayout(rejoin: Rejoin, source: Source): Promise<Layout> {
  const recorded = readLayout(rejoin.stateDir);
  const isInPlace = recorded === null || rejoin.phase.phase === "recover";
  const before = isInPlace ? surveyLayout(rejoin.pgdata, rejoin.major()) : recorded;
  const layout = { ...before, tablespaces: await rejoin.placeSpaces(source, before) };
  // Avoid a needless write, because the disk may be full.
  if (!isDeepStrictEqual(layout, recorded)) writeLayout(rejoin.stateDir, layout);
  return layout;
}

/** On success the copy is complete and the old data is gone. */
async function copy(rejoin: Rejoin, source: Source, layout: Layout): Promise<void> {
  if (rejoin.isRecoverable()) {
    if (await copyBesideOldData(rejoin, source, layout)) return deleteOldData(rejoin, layout);
    rejoin.info(
      `not enough space for two copies: taking a trial backup of ${source.node} before deleting the old data`,
    );
    await runTrialBackup(rejoin.tool, source.dsn, layout.major, rejoin.options.maxRateKb ?? 0);
  }
  deleteOldData(rejoin, layout);
  await takeBackup(rejoin, source, layout);
}

/** Returns false if there is not enough space. */
async function copyBesideOldData(rejoin: Rejoin, source: Source, layout: Layout): Promise<boolean> {
  if (!(await hasRoom(rejoin, source, layout))) return false;
  try {
    await takeBackup(rejoin, source, layout);
    return true;
  } catch (error) {
    if (!(error instanceof ToolError) || !/No space left|quota exceeded/i.test(error.lastLines.join("\n"))) throw error;
    rejoin.removeScratch();
    return false;
  }
}

async function hasRoom({ pgdata }: Rejoin, source: Source, layout: Layout): Promise<boolean> {
  const sql = "SELECT oid::text AS oid, pg_tablespace_size(oid)::text AS bytes FROM pg_tablespace";
  const sizes = await connected(source, (client) => client.query<{ oid: string; bytes: string }>(sql)).catch(
    () => null,
  );
  // The trial backup reports the cause if it also prevents a copy.
  if (sizes === null) return false;
  const needs = sizes.rows.map(({ oid, bytes }) => ({ path: layout.tablespaces[oid] ?? pgdata, bytes: Number(bytes) }));
  const freeByDevice = new Map<number, number>();
  for (let { path, bytes } of [...needs, { path: layout.walDirectory ?? pgdata, bytes: 0 }]) {
    while (!existsSync(path)) path = dirname(path);
    const [{ dev }, { bavail, bsize }] = [statSync(path), statfsSync(path)];
    freeByDevice.set(dev, (freeByDevice.get(dev) ?? bavail * bsize) - bytes * growthFactor);
  }
  return [...freeByDevice.values()].every((bytes) => bytes >= reserveBytes);
}

function deleteOldData(rejoin: Rejoin, layout: Layout): void {
  if (rejoin.phase.phase !== "rebuild") rejoin.enter("rebuild");
  deleteEntries(rejoin.pgdata);
  deleteEntries(rejoin.staging);
  // Only directories that hold stray files are left.
  moveIn(rejoin.staging, rejoin.pgdata, ownEntries, () => {});
  if (layout.walDirectory !== null && existsSync(layout.walDirectory)) removeDataIn(layout.walDirectory);
  emptySpaces(layout);
  rejoin.step("deleted");
}

async function takeBackup(rejoin: Rejoin, source: Source, layout: Layout): Promise<void> {
  rejoin.info(`copying everything from ${source.node}`);
  rejoin.makeDirectory(rejoin.stagingNew);
  await runBaseBackup({
    ...rejoin.tool,
    sourceDsn: source.dsn,
    target: rejoin.stagingNew,
    walDirectory: layout.walDirectory === null ? undefined : incoming(rejoin.pgdata, layout.walDirectory),
    tablespaces: spaceMapping(rejoin.pgdata, source.tablespaces, layout.tablespaces),
    maxRateKb: rejoin.options.maxRateKb ?? 0,
    warn: (message) => rejoin.options.log("warning", message),
    onProgress: rejoin.progress("rebuild"),
  });
  const control = rejoin.readControl(rejoin.stagingNew);
  if (typeof control === "string") throw new PrepareError("PREPARE_REBUILD_FAILED", `the copy is unusable: ${control}`);
  rejoin.step("copied");
}
