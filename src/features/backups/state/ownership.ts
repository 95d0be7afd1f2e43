/**
 * Which cluster wrote each timeline of an archive. A cluster that is rebuilt from a repository continues its archive, and so
 * does a rehearsal of that, although the original cluster goes on.
 */
import { type Branch, type Period, segmentAt } from "./contents.js";

/** The prefix of the names of this cluster's branches. */
export function clusterTag(clusterId: string): string {
  return clusterId.replace(/[^a-z0-9]/gi, "").slice(0, 12);
}

/**
 * Returns the tag of the cluster that wrote a timeline. A timeline without a record belongs to the writer of the next
 * recorded one, or else of the last.
 * @param recorded oldest first
 */
export function writerOf(recorded: readonly Period[], timeline: number): string | undefined {
  return (recorded.find((period) => period.timeline >= timeline) ?? recorded.at(-1))?.branch?.split("_")[0];
}

/**
 * True if another cluster wrote the timeline after this cluster's first. Earlier timelines are the history that this
 * cluster was built from.
 *
 * For example, cluster A writes timelines 1 and 2, and a rehearsal restored from it writes 3. Timeline 3 is foreign to
 * A, but 1 and 2 are not foreign to the rehearsal.
 */
export function isForeign(recorded: readonly Period[], timeline: number, clusterId: string): boolean {
  const isOwn = (other: number) => writerOf(recorded, other) === clusterTag(clusterId);
  return !isOwn(timeline) && recorded.some((period) => period.timeline < timeline && isOwn(period.timeline));
}

/** Returns a timeline on which an older cluster went on after `branch` had begun. */
export function rivalOf(recorded: readonly Period[], branch: Branch): number | undefined {
  const writer = writerOf(recorded, branch.timeline);
  const writers = recorded.map(({ timeline }) => writerOf(recorded, timeline));
  const older = writers.slice(0, writers.indexOf(writer));
  return recorded.findLast(({ timeline }, index) => {
    if (!older.includes(writers[index])) return false;
    // Ignore segments before the switch point, because a successor may archive the WAL that it has inherited.
    const left = segmentAt(branch, branch.forks.find((fork) => fork.timeline === timeline)?.lsn ?? "0/0");
    return branch.database.segments.hasNewer(timeline, left, branch.startedAtMs);
  })?.timeline;
}
