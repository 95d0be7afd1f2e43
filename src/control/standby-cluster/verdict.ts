/** Decides what a node does after comparing its WAL with that of the server that it should follow. */
import { compareLsn } from "../values/lsn.js";
import {
  relationOf,
  type TimelineHistory,
  targetsAbandonedTimeline,
  type WalHistory,
  type WalPoint,
} from "./history.js";
import type { RemoteServer } from "./upstream.js";

export interface Comparison {
  readonly own: WalHistory;
  /** The newest history file in the node's pg_wal. */
  readonly target: TimelineHistory;
  readonly source: RemoteServer;
  /** The last point up to which both have the same WAL. */
  readonly shared: WalPoint | null;
}

/** `restart` removes the history files of abandoned timelines. */
export type HistoryVerdict =
  { readonly kind: "follow" } | { readonly kind: "wait" | "restart" | "rewind" | "rebuild"; readonly why: string };

/** @param hasArchive true if a restore_command can supply WAL that the source has removed */
export function judgeHistory({ own, target, source, shared }: Comparison, hasArchive: boolean): HistoryVerdict {
  const { name, history, oldestLsn } = source;
  const relation = relationOf(own, history, shared);
  if (relation === "behind") {
    if (target.timeline > own.timeline && targetsAbandonedTimeline(target, history)) {
      return { kind: "restart", why: `${name} has abandoned timeline ${target.timeline}` };
    }
    if (hasArchive || compareLsn(own.lsn, oldestLsn) >= 0) return { kind: "follow" };
    return { kind: "rebuild", why: `${name} no longer has the WAL that comes after ${own.lsn}` };
  }
  // Wait for a source that is behind. A standby will receive the missing WAL. A primary writes other WAL in its place,
  // and is then found to have diverged.
  if (relation === "ahead") return { kind: "wait", why: `${name} has less WAL than this node` };
  if (shared === null) return { kind: "rebuild", why: `this node shares no WAL with ${name}` };
  return {
    kind: "rewind",
    why: `this node has WAL up to ${own.lsn}, but parts from ${name} after timeline ${shared.timeline}`,
  };
}
