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

/** Where the recovery of a base backup begins. */
export interface Start {
  readonly timeline: number;
  readonly segment: number;
}

/**
 * Returns the files that recovery needs to reach the segment `last`. It finds the latest timeline by asking for each number
 * in turn, and reads a segment with a switch point from the newer timeline.
 */
export function neededFiles({ timeline, history }: Lineage, start: Start, last: number): string[] {
  const ancestors = [...history.matchAll(/^(\d+)\t(\w+\/\w+)/gm)].map(([, id, end = ""]) => ({
    id: Number(id),
    end: segmentOf(end),
  }));
  const segments = Array.from({ length: last - start.segment + 1 }, (_, index) => {
    const segment = start.segment + index;
    const owner = ancestors.find(({ end }) => segment < end)?.id ?? timeline;
    return hex(owner) + hex(Math.floor(segment / segmentsPerId)) + hex(segment % segmentsPerId);
  });
  const histories = Array.from({ length: timeline - start.timeline }, (_, index) =>
    historyFile(start.timeline + index + 1),
  );
  return [...histories, ...segments];
}

/** Returns the files of timelines above the cluster's. By default, recovery would follow them away from the cluster's data. */
export function foreignFiles(files: readonly string[], timeline: number): string[] {
  return files.filter((name) => /^[0-9A-F]{8}/.test(name) && Number.parseInt(name.slice(0, 8), 16) > timeline);
}

/** Returns the history entry that reports a gap in the archive, or null. */
export function archiveNotice(history: readonly string[]): string | null {
  return history.find((text) => /archiv/i.test(text) && /base backup/i.test(text)) ?? null;
}
