/**
 * Applies the leader's uncommitted log entries. A log commits in order, so a proposal that follows these entries is
 * applied to the state computed here, or never. The next promotion can therefore be proposed before the old primary's
 * release is committed.
 */
import type { LogIndex, Term } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { Command } from "../state/entries.js";
import { applyCommand } from "./state.js";

export interface Pending {
  readonly term: Term;
  /** The index up to which `state` reflects the log. The log ends at `lastIndex`. */
  readonly applied: LogIndex;
  readonly lastIndex: LogIndex;
  /** Returns this node's proposal at an index, or null if the entry is another node's or is not a command. */
  readonly proposedAt: (index: LogIndex) => { readonly term: Term; readonly command: Command } | null;
}

/** Returns the state at the end of the log, or null unless every pending entry is a known command of this term. */
export function stateAhead(
  state: ControlState,
  { term, applied, lastIndex, proposedAt }: Pending,
): ControlState | null {
  let ahead = state;
  for (let index = applied + 1; index <= lastIndex; index += 1) {
    const proposed = proposedAt(index);
    if (proposed === null || proposed.term !== term) return null;
    ahead = applyCommand(ahead, proposed.command, { term, index }).state;
  }
  return ahead;
}
