// Checks the names of the files in a WAL archive against the cluster's timeline. Pure.

export const segmentBytes = 16 * 1024 * 1024;
const segmentsPerId = 2 ** 32 / segmentBytes;

export interface Lineage {
  readonly timeline: number;
  /** The contents of its history file, which are empty for timeline 1. */
  readonly history: string;
}

const hex = (value: number) => value.toString(16).toUpperCase().padStart(8, "0");

export const historyFile = (timeline: number) => `${hex(timeline)}.history`;

export function segmentOf(lsn: string): number {
  const [high = 0, low = 0] = lsn.split("/").map((half) => Number.parseInt(half, 16));
  return high * segmentsPerId + Math.floor(low / segmentBytes);
}

/** Returns the files that recovery needs for the segments `first` to `last`. One with a switch point is the newer timeline's. */
export function neededFiles({ timeline, history }: Lineage, first: number, last: number): string[] {
  const ancestors = [...history.matchAll(/^(\d+)\t(\w+\/\w+)/gm)].map(([, id, end = ""]) => ({
    id: Number(id),
    end: segmentOf(end),
  }));
  const segments = Array.from({ length: last - first + 1 }, (_, index) => {
    const segment = first + index;
    const owner = ancestors.find(({ end }) => segment < end)?.id ?? timeline;
    return hex(owner) + hex(Math.floor(segment / segmentsPerId)) + hex(segment % segmentsPerId);
  });
  return timeline === 1 ? segments : [historyFile(timeline), ...segments];
}

/** Returns the files of timelines above the cluster's. By default, recovery would follow them away from the cluster's data. */
export function foreignFiles(files: readonly string[], timeline: number): string[] {
  return files.filter((name) => /^[0-9A-F]{8}/.test(name) && Number.parseInt(name.slice(0, 8), 16) > timeline);
}

/** Returns the timeline that `recovery_target_timeline = latest` selects for a backup taken on timeline `from`. */
export function latestTimeline(files: readonly string[], from: number): number {
  return files.includes(historyFile(from + 1)) ? latestTimeline(files, from + 1) : from;
}

/** Returns the history entry that reports a gap in the archive, or null. */
export function archiveNotice(history: readonly string[]): string | null {
  return history.find((text) => /archiv/i.test(text) && /base backup/i.test(text)) ?? null;
}
