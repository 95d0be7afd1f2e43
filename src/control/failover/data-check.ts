/**
 * Whether a node's data files match its WAL. A disk that loses flushed WAL can keep the pages that were written after it.
 * Those changes are in no history, and neither replay nor pg_rewind removes them, so such a node is re-cloned.
 * Enforces invariant data-follows-wal.
 */

import type { AgentConfig } from "../config/agent-config.js";
import { compareMarkers, newerToken, type Token } from "../values/token.js";

export type DataVerdict =
  | { readonly kind: "sound" }
  /** The pages have yet to be read. */
  | { readonly kind: "pending" }
  /** A page is newer than the WAL. */
  | { readonly kind: "ahead"; readonly why: string }
  /** A standby's WAL ends before its minimum recovery point. The primary that it has followed can send that WAL again. */
  | { readonly kind: "short"; readonly why: string }
  /** Recovery cannot begin. */
  | { readonly kind: "no-checkpoint"; readonly why: string };

export interface LastRun {
  readonly lastStop: AgentConfig["server"]["lastStop"];
  /** The node's last promotion before this agent started. */
  readonly promotedUnder: Token | null;
  readonly pointedAt: Token | null;
  readonly marker: Token | null;
  readonly dataNodes: number;
}

/**
 * Whether the pages must be read. A standby's minimum recovery point covers its pages, but a primary that has crashed has no
 * such point. It stays in doubt through later restarts, until it is pointed at another primary.
 */
export function needsPageSearch({ lastStop, promotedUnder, pointedAt, marker, dataNodes }: LastRun): boolean {
  // The only data node has no other copy to give way to.
  if (lastStop === "shutdown" || dataNodes < 2) return false;
  if (lastStop === "crash") return true;
  return promotedUnder !== null && compareMarkers(promotedUnder, newerToken(pointedAt, marker)) >= 0;
}
