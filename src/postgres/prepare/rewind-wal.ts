/** Gives a node the WAL that it needs after pg_rewind. A returned string says what is missing. */
import { readdirSync, statfsSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { type Unable, unable } from "../../control/values/unable.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { errorCode, isFullDisk } from "../../storage/errors.js";
import { availableBytes } from "../../storage/free-space.js";
import { readBytesSync } from "../../storage/limited-read.js";
import { isThere } from "../directory/entries.js";
import { type ControlFileDetails, changeControlFile, readControlFile } from "../formats/control-file.js";
import {
  findMissingSegment,
  isInHistory,
  isSegmentName,
  segmentNames,
  startOfBackupLabel,
  timelineOf,
  type WalChain,
  type WalRange,
} from "../formats/wal-chain.js";
import { endOfLastRecord } from "../formats/wal-page.js";
import { leaveCopiedWalToItsSource } from "../wal/archive-status.js";
import { forgetChosenTimeline } from "../wal/chosen-timeline.js";
import { releaseLeftovers } from "./archive.js";
import type { Rejoin } from "./rejoin.js";
import type { ReplayWal } from "./replay-wal.js";
import { connected, forceCheckpoint, readSourceWal, type Source, type SourceWal } from "./source.js";
import { removeRewindRecord } from "./state.js";
import { readGuardedLsn } from "./wal-guard.js";

function chainFrom(source: Source, wal: SourceWal, control: ControlFileDetails, startLsn: bigint): WalChain {
  return {
    startLsn,
    endLsn: wal.currentLsn,
    timeline: source.timeline,
    history: wal.history,
    segmentBytes: control.walSegmentBytes,
    localFiles: new Set(),
    localEndLsn: null,
    sourceFiles: wal.files,
  };
}

function describeGap(source: Source, chain: WalChain): string | null {
  const missing = findMissingSegment(chain);
  return missing === null ? null : `the WAL segment ${missing} is neither here nor on ${source.node}`;
}

/** Checks that the source has all its WAL from `startLsn` on. */
export function findGap(source: Source, wal: SourceWal, control: ControlFileDetails, startLsn: bigint): string | null {
  return describeGap(source, chainFrom(source, wal, control, startLsn));
}

/** Checks that a node that needed no rewind can catch up, and removes timelines that it must not try to follow. */
export async function checkUnchangedWal(
  rejoin: Rejoin,
  source: Source,
  control: ControlFileDetails,
): Promise<string | null> {
  const directory = join(rejoin.staging, "pg_wal");
  const wal = await readSourceWal(source);
  const localFiles = new Set(readdirSync(directory));
  const chain = chainFrom(source, wal, control, parseLsn(control.redoLsn));
  const gap = describeGap(source, { ...chain, localFiles, localEndLsn: parseLsn(control.checkpointLsn) });
  if (gap !== null) return gap;
  forgetChosenTimeline(rejoin.staging);
  for (const name of localFiles) {
    const timeline = timelineOf(name);
    if (timeline > 0 && !isInHistory(wal.history, source.timeline, timeline)) removeFileDurably(join(directory, name));
  }
  return null;
}

/** Puts all the WAL that the rewound node needs to become consistent into the shadow directory, and returns its range. */
export async function completeRewoundWal(rejoin: Rejoin, source: Source, wal: ReplayWal): Promise<WalRange | Unable> {
  const { shadow } = rejoin;
  const control = readControlFile(shadow.path);
  const start = startOfBackupLabel(readFileIfThere(join(shadow.path, "backup_label")) ?? "");
  if (start === null) return unable("the rewind left no backup_label");
  const consistentLsn = await makeConsistencyReachable(rejoin, source, control);
  const chain = chainFrom(source, await readSourceWal(source), control, start);
  // The source may not have written its WAL that far yet.
  const range = { ...chain, endLsn: consistentLsn < chain.endLsn ? consistentLsn - 1n : chain.endLsn - 1n };
  removeSegments(shadow.path);
  const gap = await wal.collect(range).catch((error: unknown) => {
    if (!isFullDisk(error)) throw error;
    // The old WAL is kept only so that the rewind can be repeated.
    removeRewindRecord(rejoin.stateDir);
    releaseLeftovers({ ...rejoin.options, pgdata: rejoin.pgdata, stateDir: rejoin.stateDir });
    removeSegments(rejoin.staging);
    return wal.collect(range);
  });
  if (gap !== null) return unable(gap);
  wal.addToShadow("all");
  keepGuardedSegments(rejoin, chain, await readGuardedLsn(source));
  leaveCopiedWalToItsSource(shadow.path);
  return range;
}

function removeSegments(pgdata: string): void {
  const directory = join(pgdata, "pg_wal");
  for (const name of readdirSync(directory).filter(isSegmentName)) unlinkSync(join(directory, name));
}

/**
 * Keeps the node's own older segments that slots or the archive still need. The agent would have to fetch them again, and a
 * failover would lose those slots until it has. They are given up if that more than doubles the free space.
 */
function keepGuardedSegments({ shadow, staging }: Rejoin, chain: WalChain, guardedLsn: bigint | null): void {
  if (guardedLsn === null) return;
  const directory = join(shadow.path, "pg_wal");
  const names = segmentNames({ ...chain, startLsn: guardedLsn, endLsn: chain.startLsn }).slice(0, -1);
  // The other nodes assume that there is no gap after the oldest segment.
  const kept = names.slice(names.findLastIndex((name) => !isThere(join(staging, "pg_wal", name))) + 1);
  if (kept.length * chain.segmentBytes > availableBytes(statfsSync(directory))) return;
  for (const name of kept) if (!isThere(join(directory, name))) shadow.addSegment(name);
}

/**
 * pg_rewind records the source's insert position as the minimum recovery point. An idle source may not write its WAL up
 * to there for a long time, and the node would reject connections until then. Returns the minimum recovery point.
 */
async function makeConsistencyReachable(rejoin: Rejoin, source: Source, control: ControlFileDetails): Promise<bigint> {
  const minRecoveryPoint = endOfLastRecord(parseLsn(control.minRecoveryPoint), control);
  const path = join(rejoin.shadow.path, "global", "pg_control");
  replaceFileDurably(path, changeControlFile(readBytesSync(path), { minRecoveryPoint }));
  await connected(source, async (client) => {
    const isFlushed = async () =>
      (await client.query("SELECT WHERE pg_current_wal_flush_lsn() >= $1", [formatLsn(minRecoveryPoint)])).rows.length >
      0;
    if (await isFlushed()) return;
    await client.query("SELECT pg_switch_wal()").catch((error: unknown) => {
      // A new primary is fenced until a standby has its marker, which may have to be this node.
      if (errorCode(error) === "25006") return forceCheckpoint(client, source.dsn, isFlushed);
      throw error;
    });
  }).catch((error: unknown) => {
    // Without the privilege, the node receives the rest by streaming.
    if (errorCode(error) !== "42501") throw error;
  });
  return minRecoveryPoint;
}
