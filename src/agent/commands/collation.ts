/** A planned switchover to a node that sorts text differently needs the operator's consent. */
import type { MemberView } from "../../control/view/node-view.js";
import { CommandError } from "../errors.js";

/** @throws CommandError if the candidate's collation version differs from the primary's */
export function requireSameCollation(candidate: MemberView | undefined): void {
  const mismatch = candidate?.mismatches?.find(({ check }) => check === "collation");
  if (mismatch === undefined) return;
  throw new CommandError(
    "not-ready",
    mismatch.problem,
    'Name another candidate, or run "pg_replica switchover --force" and then rebuild those indexes.',
  );
}
