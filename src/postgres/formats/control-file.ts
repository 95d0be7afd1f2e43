/** Reads global/pg_control while the server is down. Source: src/include/catalog/pg_control.h. */

import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, formatLsn } from "../../control/values/lsn.js";
import { crc32c } from "../../storage/crc32c.js";
import { readBytes, readBytesSync } from "../../storage/limited-read.js";
import { isLittleEndian, viewOf } from "./bytes.js";
import { type fileVersions, newestMajor, oldestMajor } from "./versions.js";

export class ControlFileError extends Error {
  override readonly name = "ControlFileError";
  constructor(
    readonly code: "CONTROL_FILE_UNREADABLE" | "CONTROL_FILE_VERSION" | "CONTROL_FILE_DAMAGED",
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** The settings that must be at least as high on a standby as on the server whose WAL it replays. */
export interface StandbyLimits {
  readonly max_connections: number;
  readonly max_worker_processes: number;
  readonly max_wal_senders: number;
  readonly max_prepared_transactions: number;
  readonly max_locks_per_transaction: number;
}

/** What the rejoin needs beyond `ControlFile`. */
export interface ControlFileDetails extends ControlFile {
  /** Bytes in one WAL segment. */
  readonly walSegmentBytes: number;
  readonly walPageBytes: number;
  readonly dataPageBytes: number;
  /** When the last checkpoint began, by the wall clock of the primary that wrote it. */
  readonly checkpointAtMs: number;
  readonly walLogHints: boolean;
  /** How far a standby must replay to be consistent; "0/0" on a primary. */
  readonly minRecoveryPoint: string;
  readonly minRecoveryPointTimeline: number;
  /** True for a base backup whose end has not been replayed yet. */
  readonly isUnfinishedBackup: boolean;
  /** The minimum values that this server can start with. */
  readonly limits: StandbyLimits;
}

/** enum DBState. */
const states = [
  "starting up",
  "shut down",
  "shut down in recovery",
  "shutting down",
  "in crash recovery",
  "in archive recovery",
  "in production",
] as const;

/**
 * The byte offsets of the fields that have moved. `limits` is the first of five. The size of a data page follows
 * `floatFormat`, and the segment size follows `walPageBytes`.
 */
const layout13 = {
  checkpointTime: 104,
  minRecoveryPoint: 136,
  minRecoveryPointTimeline: 144,
  backupStartPoint: 152,
  backupEndRequired: 168,
  walLogHints: 176,
  limits: 180,
  floatFormat: 208,
  walPageBytes: 224,
  dataChecksums: 252,
  crc: 288,
};
type Layout = Readonly<typeof layout13>;

/** By pg_control version. */
const layouts: Readonly<Record<number, Layout>> = {
  1300: layout13,
  1700: layout13,
  1800: { ...layout13, crc: 292 },
  1905: {
    checkpointTime: 112,
    minRecoveryPoint: 144,
    minRecoveryPointTimeline: 152,
    backupStartPoint: 160,
    backupEndRequired: 176,
    walLogHints: 184,
    limits: 188,
    floatFormat: 216,
    walPageBytes: 236,
    dataChecksums: 268,
    crc: 308,
  },
} satisfies Record<(typeof fileVersions)[number]["control"], Layout>;

/** floatFormat is a constant that reveals a different layout or byte order. */
const floatProbe = 1234567.0;

/**
 * @param pgdata the data directory, or a directory that holds a copy of its `global/`
 * @throws ControlFileError when the file cannot be read, is of another version, or its CRC is wrong. A running server
 *   writes the file without locking, so callers should retry a torn read.
 */
export function readControlFile(pgdata: string): ControlFileDetails {
  const path = join(pgdata, "global", "pg_control");
  let bytes: Buffer;
  try {
    bytes = readBytesSync(path);
  } catch (error) {
    const why = describeError(error);
    throw new ControlFileError("CONTROL_FILE_UNREADABLE", `cannot read ${path}: ${why}`, { cause: error });
  }
  return parseControlFile(bytes, path);
}

/** As `readControlFile`, for content that is already in memory; `path` is for messages only. */
export function parseControlFile(bytes: Buffer, path: string): ControlFileDetails {
  const view = viewOf(bytes);
  const int32 = (offset: number) => view.getUint32(offset, isLittleEndian);
  const int64 = (offset: number) => view.getBigUint64(offset, isLittleEndian);
  if (bytes.length < 296) {
    throw new ControlFileError("CONTROL_FILE_DAMAGED", `${path} has only ${bytes.length} bytes`);
  }
  const version = int32(8);
  const at = layouts[version];
  if (at === undefined) {
    const message = `${path} has pg_control version ${version}; supported versions are ${Object.keys(layouts).join(", ")} (PostgreSQL ${oldestMajor} to ${newestMajor})`;
    throw new ControlFileError("CONTROL_FILE_VERSION", message);
  }
  const computed = crc32c(bytes.subarray(0, at.crc));
  if (
    bytes.length < at.crc + 4 ||
    computed !== int32(at.crc) ||
    view.getFloat64(at.floatFormat, isLittleEndian) !== floatProbe
  ) {
    throw new ControlFileError("CONTROL_FILE_DAMAGED", `${path} is damaged: its checksum does not match its content`);
  }
  const state = states[int32(16)];
  if (state === undefined) {
    throw new ControlFileError("CONTROL_FILE_DAMAGED", `${path} holds an unknown state ${int32(16)}`);
  }
  return {
    systemIdentifier: int64(0).toString(),
    state,
    checkpointLsn: formatLsn(int64(32)),
    redoLsn: formatLsn(int64(40)),
    timeline: int32(48),
    minRecoveryPoint: formatLsn(int64(at.minRecoveryPoint)),
    minRecoveryPointTimeline: int32(at.minRecoveryPointTimeline),
    isUnfinishedBackup: int64(at.backupStartPoint) !== 0n || bytes[at.backupEndRequired] === 1,
    walLogHints: bytes[at.walLogHints] === 1,
    limits: {
      max_connections: int32(at.limits),
      max_worker_processes: int32(at.limits + 4),
      max_wal_senders: int32(at.limits + 8),
      max_prepared_transactions: int32(at.limits + 12),
      max_locks_per_transaction: int32(at.limits + 16),
    },
    dataPageBytes: int32(at.floatFormat + 8),
    checkpointAtMs: Number(int64(at.checkpointTime)) * 1000,
    walPageBytes: int32(at.walPageBytes),
    walSegmentBytes: int32(at.walPageBytes + 4),
    dataChecksums: int32(at.dataChecksums) !== 0,
  };
}

/** Reads a running server's file without blocking the event loop. Resolves to null if the read overlapped a write. */
export async function pollControlFile(pgdata: string): Promise<ControlFileDetails | null> {
  const path = join(pgdata, "global", "pg_control");
  try {
    return parseControlFile(await readBytes(path), path);
  } catch (error) {
    if (error instanceof ControlFileError && error.code === "CONTROL_FILE_DAMAGED") return null;
    throw error;
  }
}

/** Returns a copy of a valid control file with another checkpoint timeline or minimum recovery point. */
export function changeControlFile(original: Buffer, change: { timeline?: number; minRecoveryPoint?: bigint }): Buffer {
  // Never give a damaged file a valid checksum.
  parseControlFile(original, "pg_control");
  const bytes = Buffer.from(original);
  const view = viewOf(bytes);
  const at = layouts[view.getUint32(8, isLittleEndian)] as Layout;
  if (change.timeline !== undefined) view.setUint32(48, change.timeline, isLittleEndian);
  if (change.minRecoveryPoint !== undefined)
    view.setBigUint64(at.minRecoveryPoint, change.minRecoveryPoint, isLittleEndian);
  view.setUint32(at.crc, crc32c(bytes.subarray(0, at.crc)), isLittleEndian);
  return bytes;
}

/** True if a server that accepts connections is a primary. Also returns false while the file is being written. */
export function isInProduction(pgdata: string): boolean {
  return readWhileRunning(pgdata)?.state === "in production";
}

/** Returns a running server's recorded limits, or null while the file is being written. */
export function recordedLimits(pgdata: string): StandbyLimits | null {
  return readWhileRunning(pgdata)?.limits ?? null;
}

/** Whether a running standby is consistent after replaying to `lsn`. Returns null while the file is being written. */
export function isConsistentAt(pgdata: string, lsn: Lsn): boolean | null {
  const control = readWhileRunning(pgdata);
  return control && !control.isUnfinishedBackup && compareLsn(lsn, control.minRecoveryPoint) >= 0;
}

/**
 * Returns the minimum recovery point of a standby that has once replayed past `lsn`, or null. The point of an unfinished
 * backup is only where its replay has yet to get.
 */
export function replayedPast(control: ControlFileDetails, lsn: Lsn): Lsn | null {
  if (control.isUnfinishedBackup) return null;
  return compareLsn(control.minRecoveryPoint, lsn) > 0 ? control.minRecoveryPoint : null;
}

/** True if the server last exited without a clean shutdown. False if its directory is missing or damaged. */
export function hasCrashed(pgdata: string): boolean {
  try {
    return !readControlFile(pgdata).state.startsWith("shut down");
  } catch (error) {
    if (error instanceof ControlFileError) return false;
    throw error;
  }
}

function readWhileRunning(pgdata: string): ControlFileDetails | null {
  try {
    return readControlFile(pgdata);
  } catch (error) {
    if (error instanceof ControlFileError && error.code === "CONTROL_FILE_DAMAGED") return null;
    throw error;
  }
}

/** Read straight from global/pg_control; works while the server is down. */
export interface ControlFile {
  readonly systemIdentifier: string;
  readonly state:
    | "starting up"
    | "shut down"
    | "shut down in recovery"
    | "shutting down"
    | "in crash recovery"
    | "in archive recovery"
    | "in production";
  readonly checkpointLsn: Lsn;
  readonly timeline: number;
  readonly redoLsn: Lsn;
  readonly dataChecksums: boolean;
}
