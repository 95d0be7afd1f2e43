/** Tells from the kernel's counters whether a process that reports no progress of its own is working. */

export interface Activity {
  /** Bytes read and written so far. */
  readonly bytes: number;
  /** How often the process has waited. Null unless it is waiting for storage, because polling would also count. */
  readonly storageWaits: number | null;
}

/** An idle process moves a few bytes whenever it wakes up. */
export const leastWorkBytes = 64 * 1024;

/** @param mark the activity when the process was last known to advance */
export function hasAdvanced(mark: Activity, now: Activity): boolean {
  // A long fsync moves no bytes, but its process wakes up as each write completes.
  const isServed = now.storageWaits !== null && now.storageWaits !== mark.storageWaits;
  return isServed || now.bytes - mark.bytes >= leastWorkBytes;
}
