/** The replication slots and the archive, as the status page receives them. */
import type { Diagnosis } from "../control/diagnosis/diagnosis.js";
import type { Lsn } from "../control/values/lsn.js";
import { lsnDifference } from "../control/values/lsn.js";
import type { NodeView } from "../control/view/node-view.js";

export interface PageSlot {
  readonly name: string;
  readonly kind: "physical" | "logical";
  readonly plugin: string | null;
  /** What a change of primary does with it. A `local` slot stays on `node`. */
  readonly fate: "carried" | "native" | "local" | "lost";
  readonly node: string | null;
  /** As of the last record; null if it is unknown or the slot reserves no WAL. */
  readonly retainedBytes: number | null;
  /** The nodes that report a problem with it. */
  readonly troubledNodes: readonly string[];
}

export interface PageArchive {
  /** All WAL before this position is archived. */
  readonly archivedLsn: Lsn;
  /** Null while the primary's position is unknown. */
  readonly pendingBytes: number | null;
  /** The nodes that report a stalled archiver or WAL that the archive may lack. */
  readonly troubledNodes: readonly string[];
}

export function pageSlots(view: NodeView, findings: readonly Diagnosis[]): PageSlot[] {
  const { slots = [], nativeSlots = [], lostSlots = [] } = view.retention ?? {};
  const slot = (name: string, kind: PageSlot["kind"], fate: PageSlot["fate"]): PageSlot => ({
    name,
    kind,
    plugin: null,
    fate,
    node: null,
    retainedBytes: null,
    troubledNodes: nodesOf(findings.filter(({ check, subject }) => check === "slots" && subject === name)),
  });
  return [
    ...slots.map(({ name, plugin, restartLsn }) => ({
      ...slot(name, plugin === null ? "physical" : "logical", "carried"),
      plugin,
      retainedBytes: bytesSince(view, restartLsn),
    })),
    ...nativeSlots.map((name) => slot(name, "logical", "native")),
    ...lostSlots.map((name) => slot(name, "logical", "lost")),
    ...view.members.flatMap(({ name: node, foreignSlots = [] }) =>
      foreignSlots.map(({ name, kind }) => ({ ...slot(name, kind, "local"), node })),
    ),
  ];
}

/** Returns null if the primary does not archive. */
export function pageArchive(view: NodeView, findings: readonly Diagnosis[]): PageArchive | null {
  const archivedLsn = view.retention?.archivedLsn ?? null;
  if (archivedLsn === null) return null;
  return {
    archivedLsn,
    pendingBytes: bytesSince(view, archivedLsn),
    troubledNodes: nodesOf(findings.filter(({ check }) => check === "archiver" || check === "archive")),
  };
}

function nodesOf(findings: readonly Diagnosis[]): string[] {
  return [...new Set(findings.flatMap(({ node, level }) => (node === null || level === "unknown" ? [] : [node])))];
}

function bytesSince({ members }: NodeView, lsn: Lsn | null): number | null {
  const written = members.find(({ role }) => role === "primary")?.lsn ?? null;
  return written === null || lsn === null ? null : Math.max(0, lsnDifference(written, lsn));
}
