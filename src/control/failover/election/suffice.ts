/**
 * Step 2 of an election: whether enough nodes vouch for a point. A node vouches for every point at or past its ceiling.
 *
 * In quorum mode, an acknowledged commit is on the last primary and on k other members of the set. If the point lacked it,
 * none of those would vouch. So it is enough that the last primary does, or that any N - k members do.
 *
 * For example, with N = 3 and k = 1, db1 is lost, db2 has replayed up to 0/900, and db3 has received up to 0/950. Only db2
 * vouches for 0/900, so db2 must first fetch the rest from db3.
 * Enforces invariant quorum-keeps-commits.
 */

import type { NodeId } from "../../../raft/types.js";
import { type Admitted, ceilingOf, comparePoints, type Point } from "./evidence.js";

type Ceilings = Pick<Admitted, "evidence" | "lastPrimary">;

/** `needed` of `members` must vouch. */
export interface Requirement {
  readonly members: readonly NodeId[];
  readonly needed: number;
}

/** How many more nodes must vouch for the point. A node may be promoted there if this is 0. */
export function shortfall(admitted: Ceilings, { members, needed }: Requirement, point: Point | undefined): number {
  if (hasEveryCommit(admitted, point)) return 0;
  return Math.max(0, needed - members.filter((node) => vouches(admitted, node, point)).length);
}

/** Whether the last primary vouches for the point. False means only that it does not. */
export function hasEveryCommit(admitted: Ceilings, point: Point | undefined): boolean {
  return vouches(admitted, admitted.lastPrimary, point);
}

export function vouches(admitted: Ceilings, node: NodeId | null, point: Point | undefined): boolean {
  const ceiling = ceilingOf(admitted, node);
  return ceiling !== undefined && point !== undefined && comparePoints(ceiling, point) <= 0;
}
