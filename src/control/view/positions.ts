/** Prepares the members' WAL positions for people. Nothing decides on the result. */

import { compareLsn, type Lsn } from "../values/lsn.js";
import type { MemberView, NodeView } from "./node-view.js";
import { healthyPrimary } from "./progress.js";

/**
 * Returns the members, with no streaming standby ahead of the primary. Each node reports at its own time, so a standby's
 * report can be newer than the primary's. Such a standby has a lag of 0, and is shown at the primary's position.
 */
export function withAlignedPositions(view: NodeView): readonly MemberView[] {
  const { lsn: written = null, timeline } = healthyPrimary(view) ?? {};
  if (written === null) return view.members;
  const limit = (lsn: Lsn | null) => (lsn !== null && compareLsn(lsn, written) > 0 ? written : lsn);
  return view.members.map((member) =>
    member.state === "streaming" && member.timeline === timeline
      ? { ...member, lsn: limit(member.lsn), receiveLsn: limit(member.receiveLsn) }
      : member,
  );
}
