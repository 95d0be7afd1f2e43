/** Decides which of a node's recorded differences a comparison has disproved. No I/O. */

import { isSameSubject, type Subject, unnamed } from "../state/record.js";
import type { Comparison } from "./comparison.js";
import type { Selection } from "./selection.js";
import type { ReportedDifference } from "./tally.js";

export interface Finished extends Pick<Comparison, "differences" | "omissions" | "selected" | "excluded"> {
  readonly primary: string;
  readonly standbys: readonly string[];
  readonly selection: Selection;
}

/** A table or database that no longer exists is cleared too, if the comparison would have included it. */
export function isCleared(finished: Finished, node: string, subject: Subject): boolean {
  const { primary, standbys, differences } = finished;
  const concerning = differences.filter((difference) => overlaps(difference, subject));
  // A primary is no suspect beside an unreadable standby, but nothing has confirmed its data either.
  const isDoubtful = ({ suspects, groups }: ReportedDifference) =>
    suspects.includes(node) || groups.some((group) => group.length === 1 && group[0] === node);
  if (concerning.some(isDoubtful) || !isSelected(finished, subject)) return false;
  const isCompared = (standby: string) =>
    !concerning.some((difference) => difference.node === standby && difference.is_partial) &&
    !isOmitted(finished, standby, subject);
  return node === primary ? standbys.some(isCompared) : standbys.includes(node) && isCompared(node);
}

function isSelected({ selection, selected, excluded }: Finished, subject: Subject): boolean {
  if (excluded.some((other) => overlaps(other, subject))) return false;
  if (selection.tables.length > 0) return selected.some((other) => isSameSubject(other, subject));
  if (selection.databases.length === 0) return true;
  return subject.database !== null && selection.databases.includes(subject.database);
}

function isOmitted({ omissions }: Finished, standby: string, subject: Subject): boolean {
  return omissions.some((omission) => {
    if (omission.node !== null && omission.node !== standby) return false;
    if (!omission.is_expected) return overlaps(omission, subject) || (subject.database === null && !omission.table);
    // The rows that changed too often on this standby may be the wrong ones.
    if (omission.node !== null) return overlaps(omission, subject);
    // A database that accepts no connections still has its tables.
    return omission.table === null && omission.database !== null && omission.database === subject.database;
  });
}

/** True if one subject is, or contains, the other. */
function overlaps(a: Subject, b: Subject): boolean {
  if (isSameSubject(a, unnamed) || isSameSubject(b, unnamed)) return true;
  return a.database === b.database && (a.table === null || b.table === null || a.table === b.table);
}
