/** How far a failover or switchover that was asked for has come, judged from views before and after. Pure. */
import { tokensEqual } from "./token.js";
import type { HistoryEntry, Member, MemberView, NodeView } from "./types.js";

export function lastIndex(view: NodeView): number {
  return view.history.reduce((newest, entry) => Math.max(newest, entry.index), 0);
}

export function healthyPrimary(view: NodeView): MemberView | undefined {
  return view.members.find((member) => member.role === "primary" && member.name === view.primary);
}

/** Another promotion than before, and open. */
export function hasNewPrimary(before: NodeView, view: NodeView): boolean {
  const changed = view.token !== null && (before.token === null || !tokensEqual(view.token, before.token));
  return changed && view.phase === "steady" && healthyPrimary(view) !== undefined;
}

/** The entry that says why a switchover was given up since `before`. */
export function cancellation(before: NodeView, view: NodeView): HistoryEntry | undefined {
  return view.history.find((entry) => entry.index > lastIndex(before) && /cancel/i.test(entry.kind));
}

/** Why the cluster never chooses this member, whatever it has; null: it may be chosen. */
export function whyNotPromoted(member: MemberView | Member): string | null {
  if (("kind" in member ? member.kind : member.role) === "witness") return "it is a witness";
  if (member.tags.novote) return "it has the tag novote";
  if (member.tags.nofailover && member.tags.failoverPriority === 0) return "it has the tag failover_priority=0";
  if (member.tags.nofailover) return "it has the tag nofailover";
  return member.maintenance === undefined ? null : "it is in maintenance";
}

export function candidateHint({ name, maintenance }: MemberView | Member): string {
  return maintenance === undefined
    ? "Name another node."
    : `Name another node, or end that first: pg_replica maintenance off ${name}.`;
}
