/** What the end of a rejoin means for this node's durable state. */
import type { RejoinNote } from "../../postgres/prepare/index.js";
import type { NodeState } from "../../storage/types.js";

/**
 * Where the node's WAL is what it was before the rejoin was asked for, its position counts again; unless an earlier rejoin was
 * not complete then: that one goes on to keep it from counting.
 */
export function heedRejoinNote(state: NodeState, note: RejoinNote | null): NodeState {
  if (note === null || state.rejoin !== note.token) return state;
  const { ending, token, unfinished } = note;
  // It counts when the marker is seen; it may follow before, also when its server lets nobody in.
  if (ending === "complete") return { ...state, pointedAt: token };
  if (ending === "given-up") return { ...state, rejoin: unfinished ?? "0.0" };
  // pg_rewind knows of branches, not of whether half a node has become a whole one.
  if (unfinished !== null) return state;
  // Judged to be of that primary's history, it follows it: the doubt that led to the rewind would lead to the next one.
  return { ...state, rejoin: "0.0", pointedAt: token };
}
