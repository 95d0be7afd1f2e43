/**
 * Tracks whether each volume still holds this server's data.
 *
 * A tablespace's directory proves nothing by its presence. Replay creates whatever it misses, so it fills an empty mount
 * point with partial files, and those changes are absent from the real volume when it is mounted again. A directory is
 * therefore recognized by its inode and birth time, and the verdict is kept across restarts.
 */

/** A tablespace's OID, or one of `fixedVolumes`. */
export type VolumeId = string;

/** PostgreSQL does not start without these, so their records last for only one run of the server. */
export const fixedVolumes = { data: "data", wal: "pg_wal" } as const;

export function isTablespace(id: VolumeId): boolean {
  return /^\d+$/.test(id);
}

export interface DirectoryIdentity {
  /** Null on an overlay file system, where the first write to a directory changes its birth time and may change its inode. */
  readonly inode: string | null;
  /** Null if the file system does not record it. */
  readonly bornMs: number | null;
}

export interface VolumeObservation {
  readonly id: VolumeId;
  readonly path: string;
  /** PostgreSQL's directory on the volume; null if it is absent or unreadable. */
  readonly directory: DirectoryIdentity | null;
  /** False if the directory has only temporary files. */
  readonly holdsData: boolean;
  /** True if the directory is absent and replay could create it. */
  readonly isCreatable: boolean;
  /** Null on the WAL volume, which has its own checks. */
  readonly space: { readonly freeBytes: number; readonly totalBytes: number } | null;
}

/**
 * - `missing`: absent, and complete if it returns.
 * - `exposed`: absent, and replay may write to the mount point at any moment.
 * - `replaced`: another directory has taken its place.
 * - `stale`: back after being exposed or replaced, so it may lack changes.
 */
export const volumeConditions = ["present", "missing", "exposed", "replaced", "stale"] as const;
export type VolumeCondition = (typeof volumeConditions)[number];

export interface VolumeRecord extends Pick<VolumeObservation, "id" | "path" | "directory" | "holdsData"> {
  readonly condition: VolumeCondition;
}

export interface ServerFacts {
  /** True if the server is in recovery or is about to start. */
  readonly isReplaying: boolean;
  /** If the server has been down since the last observation, the time until which it was; otherwise null. */
  readonly stoppedUntilMs: number | null;
}

/** True if the server lacks data that was on this volume. */
export function isLost({ condition, holdsData }: VolumeRecord): boolean {
  return condition !== "present" && holdsData;
}

/** Returns the new records. A tablespace that is no longer observed has been dropped. */
export function judgeVolumes(
  records: readonly VolumeRecord[],
  observations: readonly VolumeObservation[],
  server: ServerFacts,
): VolumeRecord[] {
  return observations.map((seen) => {
    const { id, path, directory, holdsData } = seen;
    const present: VolumeRecord = { id, path, directory, holdsData, condition: "present" };
    // A tablespace that has never been seen is presumed to hold data.
    const before = records.find((record) => record.id === id) ?? { ...present, holdsData: directory === null };
    const condition = conditionOf(before, seen, server);
    return condition === "present" ? present : { ...before, path, condition };
  });
}

function conditionOf(before: VolumeRecord, seen: VolumeObservation, server: ServerFacts): VolumeCondition {
  if (!before.holdsData) return seen.directory === null ? "missing" : "present";
  if (seen.directory === null) {
    if (before.condition === "replaced" || before.condition === "stale") return "replaced";
    // If recovery has ended without creating the directory, it has written nothing there.
    return server.isReplaying && (seen.isCreatable || before.condition === "exposed") ? "exposed" : "missing";
  }
  const isIntact = before.condition === "present" || before.condition === "missing";
  if (before.directory === null) return isIntact ? "present" : "replaced";
  if (isSame(before.directory, seen.directory)) return isIntact ? "present" : "stale";
  return isIntact && wasMoved(before, seen, server) ? "present" : "replaced";
}

/** The birth time decides if it is known, because some file systems do not keep inode numbers. */
function isSame(a: DirectoryIdentity, b: DirectoryIdentity): boolean {
  if (a.inode === null || b.inode === null) return a.inode === b.inode;
  return a.bornMs !== null && b.bornMs !== null ? a.bornMs === b.bornMs : a.inode === b.inode;
}

/**
 * True if an administrator has copied the tablespace while the server was not using it. A directory that is older than
 * the original is not a copy of it; an earlier incident has left it under the mount point.
 */
function wasMoved(before: VolumeRecord, seen: VolumeObservation, server: ServerFacts): boolean {
  const isUnused = before.condition === "missing" && !server.isReplaying;
  const untilMs = isUnused ? Number.POSITIVE_INFINITY : server.stoppedUntilMs;
  if (untilMs === null || !seen.holdsData) return false;
  if (before.condition === "present" && seen.path !== before.path) return true;
  const bornMs = seen.directory?.bornMs ?? null;
  return bornMs === null || (bornMs > (before.directory?.bornMs ?? 0) && bornMs < untilMs);
}
