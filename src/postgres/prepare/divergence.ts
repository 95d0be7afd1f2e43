/** Works out where a stopped node's timeline history leaves the source's, and what to show pg_rewind so that it agrees. */
import { historyForks } from "../formats/wal-chain.js";

export interface Lineage {
  readonly timeline: number;
  /** Content of that timeline's history file. */
  readonly history: string;
}

/** Far above any timeline that a cluster reaches, and below 2^31, which some versions of pg_rewind cannot parse. */
const aliasOffset = 0x1000_0000;

/**
 * pg_rewind takes timelines with the same number and starting point for the same timeline, but two promotions can
 * produce such a pair. The target's timelines above the newest shared one are therefore presented under unused numbers.
 */
export function aliasOf(timeline: number, sharedTimeline: number): number {
  return timeline > sharedTimeline ? timeline + aliasOffset : timeline;
}

/** The first position at which the two histories differ. Null if they end on the same timeline or share none. */
export function findDivergence(target: Lineage, source: Lineage, sharedTimeline: number): bigint | null {
  const spans = ({ history, timeline }: Lineage) => [...historyForks(history), { timeline, lsn: null }];
  const theirs = spans(source);
  let divergence: bigint | null = null;
  for (const [index, ours] of spans(target).entries()) {
    const other = theirs[index];
    if (other?.timeline !== aliasOf(ours.timeline, sharedTimeline)) break;
    divergence = ours.lsn === null || (other.lsn !== null && other.lsn < ours.lsn) ? other.lsn : ours.lsn;
    if (ours.lsn !== other.lsn) break;
  }
  return divergence;
}
