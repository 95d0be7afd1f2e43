/** Rewinds the staged data directory with pg_rewind. */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "../../control/lsn.js";
import { leaveCopiedWalToItsSource } from "../archive-status.js";
import { readControlFile } from "../control-file.js";
import { readFileIfThere, removeFileDurably } from "../durable-file.js";
import { missingSegment, runRewind, ToolError } from "../tools.js";
import type { RejoinIntent } from "../types.js";
import { isThere } from "./entries.js";
import type { PrepareOutcome } from "./prepare.js";
import type { Rejoin } from "./rejoin.js";
import { RewindRelay } from "./rewind-relay.js";
import { readSourceWal, type Source } from "./source.js";
import { commonSegments, findMissingSegment, isInHistory, startOfBackupLabel, timelineOf } from "./wal-chain.js";
import { fetchSegment, fetchWal } from "./wal-fetch.js";

/** The outcome, or why the directory has to be rebuilt. */
export async function rewind(rejoin: Rejoin, intent: RejoinIntent): Promise<PrepareOutcome | string> {
  const source = await rejoin.findSource(intent);
  if (source.onlyRebuild !== null) return source.onlyRebuild;
  const problem = await refuseRewind(rejoin, source);
  if (problem !== null) return problem;
  const recovered = rejoin.phase.recovered;
  // pg_rewind sees only the data; which WAL it needs is known afterwards.
  const relay = await openRelay(rejoin, source);
  let changed: boolean;
  try {
    rejoin.info(`rewinding to the history of ${source.node}, timeline ${source.timeline}`);
    changed = await rewindWithOwnWal(rejoin, source, relay);
  } catch (error) {
    if (!(error instanceof ToolError) || error.code === "TOOL_NOT_FOUND") throw error;
    return `the rewind failed: ${error.message}`;
  } finally {
    relay?.close();
  }
  rejoin.step("rewound");
  // Single-user recovery wrote a checkpoint that no other node has; if pg_rewind did not see it as a divergence (a
  // standby that ended before the fork), the WAL of the primary does not fit behind it.
  if (!changed && recovered) return "pg_rewind saw no divergence although crash recovery wrote WAL here";
  const missing = await completeWal(rejoin, source, changed);
  if (missing !== null) return missing;
  if (!changed) rejoin.phase = { ...rejoin.phase, kept: "unchanged" };
  rejoin.enter("move-in", "staging");
  rejoin.moveIn();
  return { action: changed ? "rewound" : "unchanged", why: rejoin.why, sourceNode: source.node };
}

/**
 * It reads the target's WAL from the last checkpoint before the fork. A checkpoint behind the fork, as that of a shutdown, has removed
 * what is in earlier segments: it ends before it changes anything, and is run again with them.
 */
async function rewindWithOwnWal(rejoin: Rejoin, source: Source, relay: RewindRelay | null): Promise<boolean> {
  for (let count = 1; ; count *= 2) {
    rejoin.enter("rewind");
    try {
      const onProgress = rejoin.progress("rewind");
      const from = { sourceDsn: relay?.dsn ?? source.dsn, isRelayed: relay !== null };
      return await runRewind({ ...rejoin.tool, ...from, target: rejoin.staging, onProgress });
    } catch (error) {
      const missing = error instanceof ToolError ? missingSegment(error) : null;
      if (missing === null || isThere(join(rejoin.staging, "pg_wal", missing))) throw error;
      rejoin.enter("ready");
      if (!(await fetchOwnWal(rejoin, source, missing, count))) throw error;
    }
  }
}

/** Up to `count` segments that this node has removed, the newest first. @returns whether `missing`, the newest, is here now */
async function fetchOwnWal(rejoin: Rejoin, source: Source, missing: string, count: number): Promise<boolean> {
  const directory = join(rejoin.staging, "pg_wal");
  const { walSegmentBytes: segmentBytes } = readControlFile(rejoin.staging);
  const { files, history } = await readSourceWal(source);
  const chain = { timeline: source.timeline, history, segmentBytes, sourceFiles: files };
  const names = commonSegments(chain, missing, count).filter((name) => !isThere(join(directory, name)));
  for (const name of names) {
    if ((await fetchSegment(source, directory, name, segmentBytes)) < segmentBytes) break;
  }
  if (!isThere(join(directory, missing))) return false;
  rejoin.info(`fetched WAL from ${source.node}, which pg_rewind reads and this node had removed: up to ${missing}`);
  return true;
}

/** Without it (no room or right in the temporary directory) pg_rewind copies all of the source's WAL: slower, no less right. */
async function openRelay(rejoin: Rejoin, source: Source): Promise<RewindRelay | null> {
  try {
    return await RewindRelay.open(source.dsn, rejoin.pgdata);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    rejoin.options.log("warning", `pg_rewind will copy all WAL of ${source.node}: ${why}`);
    return null;
  }
}

async function refuseRewind(rejoin: Rejoin, source: Source): Promise<string | null> {
  const control = rejoin.readControl(rejoin.staging);
  if (typeof control === "string") return control;
  if (Math.max(control.timeline, control.minRecoveryPointTimeline) >= source.timeline) {
    // Two promotions can take the same number; pg_rewind would compare nothing.
    return `this node is on timeline ${control.timeline} as the primary is on ${source.timeline}`;
  }
  if (!control.dataChecksums && !control.walLogHints) return "neither data checksums nor wal_log_hints are on";
  const layout = rejoin.layout();
  const places = await rejoin.placeSpaces(source, layout);
  // pg_rewind would make a link to the source's path, which on one machine is the source's own directory.
  const unknown = [...source.tablespaces.keys()].filter((oid) => places[oid] !== layout.tablespaces[oid]);
  return unknown.length === 0
    ? null
    : `the primary has tablespaces for which this node has no directory of its own (${unknown.join(", ")})`;
}

/** Null when all the WAL is there that the node will replay; what it needs to be consistent is brought here. */
async function completeWal(rejoin: Rejoin, source: Source, changed: boolean): Promise<string | null> {
  const control = rejoin.readControl(rejoin.staging);
  if (typeof control === "string") return control;
  const label = readFileIfThere(join(rejoin.staging, "backup_label"));
  const start = label === null ? null : startOfBackupLabel(label);
  if (changed && start === null) return "the rewind left no backup_label";
  const directory = join(rejoin.staging, "pg_wal");
  const wal = await readSourceWal(source);
  const chain = {
    startLsn: start ?? parseLsn(control.redoLsn),
    endLsn: wal.currentLsn,
    timeline: source.timeline,
    history: wal.history,
    segmentBytes: control.walSegmentBytes,
    localFiles: new Set(readdirSync(directory)),
    localEndLsn: changed ? null : parseLsn(control.checkpointLsn),
    sourceFiles: wal.files,
  };
  const missing = findMissingSegment(chain);
  if (missing !== null) return `the WAL segment ${missing} is neither here nor on ${source.node}`;
  if (!changed) {
    // It would have the server aim for a timeline that its data have nothing of.
    for (const name of chain.localFiles) {
      const timeline = timelineOf(name);
      const isForeign = timeline > 0 && !isInHistory(wal.history, source.timeline, timeline);
      if (isForeign) removeFileDurably(join(directory, name));
    }
    return null;
  }
  const lost = await fetchWal({ source, directory, chain, toLsn: parseLsn(control.minRecoveryPoint) });
  leaveCopiedWalToItsSource(rejoin.staging);
  return lost === null ? null : `the WAL segment ${lost} went from ${source.node} during the rewind`;
}
