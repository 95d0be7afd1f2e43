/** Rewinds the staged data directory with pg_rewind. */

import { copyFileSync, existsSync, statfsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { isUnable, type Unable, unable } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { errorCode, isFullDisk } from "../../storage/errors.js";
import { availableBytes } from "../../storage/free-space.js";
import { surveyLayout } from "../directory/layout.js";
import type { ControlFileDetails } from "../formats/control-file.js";
import { historyForks, isInHistory, timelineName } from "../formats/wal-chain.js";
import { runRewind, syncDataDirectory, ToolError } from "../server/tools.js";
import { withoutUnreached } from "../wal/timeline-history.js";
import { findDivergence, type Lineage } from "./divergence.js";
import { PrepareError } from "./errors.js";
import type { Rejoin } from "./rejoin.js";
import { ReplayWal } from "./replay-wal.js";
import { type DiscardedWal, findHintHazard, findReplayHazard, readDiscardedWal } from "./rewind-hazards.js";
import { RewindRelay } from "./rewind-relay.js";
import { checkUnchangedWal, completeRewoundWal, findGap } from "./rewind-wal.js";
import { connected, readSourceWal, type Source, type SourceWal } from "./source.js";
import { findExtraFiles, replaceFileList, versionDirectorySql } from "./source-files.js";
import { readRewindRecord, removeRewindRecord, writeRewindRecord } from "./state.js";

const maxAttempts = 3;
const retryMs = 500;

interface Plan {
  readonly source: Source;
  readonly sourceWal: SourceWal;
  readonly control: ControlFileDetails;
  readonly target: Lineage;
  readonly sharedTimeline: number;
  readonly divergence: bigint;
}

type RewindResult = "rewound" | "unchanged" | Unable;

/**
 * @returns the outcome, or the reason why only a re-clone can help
 * @throws PrepareError `PREPARE_SOURCE_NOT_READY` after repeated failures that may still be temporary
 */
export async function rewind(
  rejoin: Rejoin,
  intent: RejoinIntent,
): Promise<{ readonly action: "rewound" | "unchanged"; readonly sourceNode: string } | Unable> {
  let isPermanent = true;
  for (let attempt = 1; ; attempt += 1) {
    if (!rejoin.isRecoverable()) return unable("a rewind was interrupted and cannot be repeated");
    const source = await rejoin.findSource(intent);
    if (source.isStandby) return unable("no primary is available to complete the rewind");
    let result: RewindResult;
    try {
      const plan = await planRewind(rejoin, intent, source);
      result = isUnable(plan) ? plan : await rewindShadow(rejoin, plan).finally(() => rejoin.reuniteData());
    } catch (error) {
      if (error instanceof PrepareError || errorCode(error) === "TOOL_NOT_FOUND") throw error;
      isPermanent &&= !mayBeTemporary(error);
      const message = `the rewind failed: ${describeError(error)}`;
      if (attempt === maxAttempts && isPermanent) return unable(message);
      if (attempt === maxAttempts) throw new PrepareError("PREPARE_SOURCE_NOT_READY", message, { cause: error });
      rejoin.options.log("warning", `retrying because ${message}`);
      await sleep(retryMs);
      continue;
    }
    return isUnable(result) ? result : { action: result, sourceNode: source.node };
  }
}

/** True for a killed tool and for a connection or query that the source refused, canceled or lost. */
function mayBeTemporary(error: unknown): boolean {
  // Treat these errors as permanent, because a re-clone cures them. It frees the space of the old data and WAL,
  // replaces missing files, and needs no privileges on file functions.
  if (!(error instanceof ToolError))
    return !isFullDisk(error) && !["ENOENT", "EIO", "42501"].includes(errorCode(error) ?? "");
  const symptoms = /FATAL|connection|could not (connect|send|receive)|canceling|out of memory|unexpected state/;
  return error.code === "TOOL_KILLED" || error.lastLines.some((line) => symptoms.test(line));
}

/** Makes the checks that read no WAL. */
async function planRewind(rejoin: Rejoin, intent: RejoinIntent, source: Source): Promise<Plan | Unable> {
  const record = rejoin.isIntact() ? null : readRewindRecord(rejoin.stateDir);
  if (record === null && source.superseded !== null) {
    // Postpone once before re-cloning. Only the agent can tell from the Raft log how this data relates to a newer
    // primary.
    await rejoin.postponeOnce(intent, "superseded", source.superseded);
    return unable(source.superseded);
  }
  const control = rejoin.readControl(rejoin.staging);
  if (isUnable(control)) return control;
  if (control.isUnfinishedBackup)
    return unable("this node has not reached consistency since it was last cloned or rewound");
  if (!control.dataChecksums && !control.walLogHints) return unable("neither data checksums nor wal_log_hints are on");
  const timeline = Math.max(control.timeline, control.minRecoveryPointTimeline);
  if (intent.sharedTimeline === undefined && timeline >= source.timeline) {
    return unable(
      `this node is on timeline ${timeline} and the primary on ${source.timeline}, and their common history is unknown`,
    );
  }
  const { sharedTimeline = timeline } = intent;
  const wal = await readSourceWal(source);
  const target = { timeline, history: targetHistory(rejoin, timeline, timeline <= sharedTimeline ? wal.history : "") };
  const divergence = findDivergence(target, { timeline: source.timeline, history: wal.history }, sharedTimeline);
  if (divergence === null) return unable(`timeline ${timeline} has no known point of divergence from ${source.node}`);
  // Repeat an interrupted rewind only if this one goes back at least as far. Otherwise some of the blocks that the
  // earlier run wrote would not be fetched again.
  const isSuccessor = isInHistory(wal.history, source.timeline, intent.timeline);
  if (record !== null && (!isSuccessor || divergence > parseLsn(record.divergence))) {
    return unable(
      `a rewind was interrupted, and the history of ${source.node} does not continue that of ${intent.source.node}`,
    );
  }
  const problem = findGap(source, wal, control, divergence) ?? (await checkTablespaces(rejoin, source));
  return problem === null ? { source, sourceWal: wal, control, target, sharedTimeline, divergence } : unable(problem);
}

/**
 * Returns the node's timeline history. If its file is missing, as in a restored backup, uses the matching prefix of the
 * source's.
 */
function targetHistory(rejoin: Rejoin, timeline: number, sourceHistory: string): string {
  const own = readFileIfThere(join(rejoin.staging, "pg_wal", `${timelineName(timeline)}.history`));
  if (own !== null) return withoutUnreached(own);
  const lines = sourceHistory.split("\n");
  const end = lines.findIndex((line) => historyForks(line)[0]?.timeline === timeline);
  return lines.slice(0, Math.max(0, end)).join("\n");
}

/**
 * Returns the reason for a re-clone if this node lacks a directory for one of the source's tablespaces. pg_rewind would
 * create it at the source's path, which on one machine is the source's own directory.
 */
async function checkTablespaces(rejoin: Rejoin, source: Source): Promise<string | null> {
  const layout = surveyLayout(rejoin.staging, rejoin.major());
  const places = await rejoin.placeSpaces(source, layout);
  const unusable = [...source.tablespaces].flatMap(([oid, theirs]) => {
    const place = layout.tablespaces[oid] ?? theirs;
    return places[oid] === place && existsSync(place) ? [] : [oid];
  });
  if (unusable.length === 0) return null;
  return `the primary has tablespaces for which this node has no directory of its own (${unusable.join(", ")})`;
}

/** Collects and checks the WAL that exists so far, while the data is unchanged. Returns the reason for a re-clone, or null. */
async function checkWal(rejoin: Rejoin, plan: Plan, wal: ReplayWal, discarded: DiscardedWal): Promise<string | null> {
  const common = await wal.findCommonCheckpoint();
  if (isUnable(common)) return common.why;
  const hazard = findHintHazard(rejoin, plan.target, discarded, common);
  if (hazard !== null) return hazard;
  // Fetch the source's WAL now only if twice its size is free. pg_rewind may need space on the same volume, and the
  // node's own WAL can be removed only after it has run.
  const freeBytes = availableBytes(statfsSync(join(rejoin.staging, "pg_wal")));
  const hasRoom = 2 * Number(plan.sourceWal.currentLsn - plan.divergence) < freeBytes;
  if (!hasRoom)
    rejoin.info(`the WAL volume is short of space, so the WAL of ${plan.source.node} is checked after the rewind`);
  const range = { startLsn: common.redoLsn, endLsn: (hasRoom ? plan.sourceWal.currentLsn : plan.divergence) - 1n };
  return (await wal.collect(range)) ?? findReplayHazard(plan.source, wal.pages(), range);
}

async function rewindShadow(rejoin: Rejoin, plan: Plan): Promise<RewindResult> {
  const { source, control, divergence } = plan;
  const wal = new ReplayWal(rejoin, plan);
  const discarded = await readDiscardedWal(rejoin, plan);
  const problem = discarded && (await checkWal(rejoin, plan, wal, discarded));
  if (problem !== null) return unable(problem);
  const earlier = rejoin.isIntact() ? null : readRewindRecord(rejoin.stateDir);
  const sizes = rejoin.shadow.create(plan.target, plan.sharedTimeline, earlier?.sizes ?? null, discarded);
  wal.addToShadow("common");
  const relay = await openRelay(rejoin, source);
  let changed: boolean;
  try {
    // Record the rewind as repeatable only with the relay. Without it, pg_rewind overwrites the WAL that a second run
    // needs.
    if (relay === null) removeRewindRecord(rejoin.stateDir);
    else writeRewindRecord(rejoin.stateDir, { format: 1, divergence: formatLsn(divergence), sizes });
    rejoin.info(`rewinding to the history of ${source.node}, timeline ${source.timeline}`);
    changed = await runOnShadow(rejoin, source, relay);
  } finally {
    relay?.close();
  }
  rejoin.step("rewound");
  if (changed) {
    if (rejoin.major() < 14) await restoreVersionFiles(rejoin.shadow.path, source);
    // One login serves all the short queries.
    const replayed = await connected(source, (client) => completeRewoundWal(rejoin, { ...source, client }, wal));
    if (isUnable(replayed)) return replayed;
    // Check again, because the source has written more WAL during the rewind.
    const hazard = await findReplayHazard(source, wal.pages(), replayed);
    if (hazard !== null) return unable(hazard);
    await syncDataDirectory(rejoin.tool, rejoin.shadow.path);
    rejoin.shadow.complete();
    return "rewound";
  }
  rejoin.reuniteData();
  await rejoin.enter("ready");
  // Re-clone if crash recovery ran, because the primary's WAL cannot follow the checkpoint that it wrote here.
  if (rejoin.journal?.recovered) return unable("pg_rewind saw no divergence although crash recovery wrote WAL here");
  const gap = await checkUnchangedWal(rejoin, source, control);
  return gap === null ? "unchanged" : unable(gap);
}

async function runOnShadow(rejoin: Rejoin, source: Source, relay: RewindRelay | null): Promise<boolean> {
  const wasIntact = rejoin.isIntact();
  const from = { sourceDsn: relay?.dsn ?? source.dsn, isRelayed: relay !== null };
  await rejoin.enter("rewind");
  rejoin.shadow.borrow();
  try {
    return await runRewind({
      ...rejoin.tool,
      ...from,
      target: rejoin.shadow.path,
      onProgress: rejoin.progress("rewind"),
    });
  } catch (error) {
    if (wasIntact && error instanceof ToolError && !mayHaveWritten(error)) {
      rejoin.reuniteData();
      await rejoin.enter("ready");
    }
    throw error;
  }
}

/**
 * Creates each database's missing PG_VERSION. pg_rewind 13 never copies that file, so a database that the node had
 * dropped or moved would refuse connections.
 */
async function restoreVersionFiles(pgdata: string, source: Source): Promise<void> {
  const sql = `SELECT CASE dattablespace WHEN 1663 THEN 'base/' || oid
    ELSE concat_ws('/', 'pg_tblspc', dattablespace, ${versionDirectorySql}, oid) END AS path FROM pg_database`;
  for (const { path } of (await connected(source, (client) => client.query<{ path: string }>(sql))).rows) {
    const file = join(pgdata, path, "PG_VERSION");
    if (existsSync(join(pgdata, path)) && !existsSync(file)) copyFileSync(join(pgdata, "PG_VERSION"), file);
  }
}

/**
 * False only if pg_rewind certainly failed before its first write. With --progress, it prints "need to copy" before
 * that.
 */
function mayHaveWritten({ code, lastLines }: ToolError): boolean {
  if (code === "TOOL_NOT_FOUND") return false;
  const isComplete = code === "TOOL_FAILED" && lastLines.some((line) => /^pg_rewind: (error|fatal):/.test(line));
  return !isComplete || lastLines.some((line) => line.includes("need to copy"));
}

/** Returns null if the temporary directory is unusable. pg_rewind then connects directly and copies more. */
async function openRelay(rejoin: Rejoin, source: Source): Promise<RewindRelay | null> {
  const { readable } = await connected(source, (client) => findExtraFiles(client, false));
  try {
    return await RewindRelay.open(source.dsn, rejoin.pgdata, replaceFileList(readable));
  } catch (error) {
    rejoin.options.log("warning", `pg_rewind will copy all WAL of ${source.node}: ${describeError(error)}`);
    return null;
  }
}
