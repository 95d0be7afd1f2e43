/** Applies the outcome of a rejoin to this node's durable state. */
import type { RejoinNote } from "../../postgres/prepare/index.js";
import type { NodeState } from "../../storage/types.js";

/**
 * If the rejoin left the WAL unchanged, the node's position counts in a failover again, unless an earlier rejoin is
 * still unfinished.
 */
export function heedRejoinNote(state: NodeState, note: RejoinNote | null): NodeState {
  if (note === null || state.rejoin !== note.token) return state;
  const { ending, token, unfinished } = note;
  // The position counts once the marker is seen. The server may follow before that, even while it rejects connections.
  if (ending === "complete") return { ...state, pointedAt: token };
  if (ending === "given-up") return { ...state, rejoin: unfinished ?? "0.0" };
  // pg_rewind only compares timelines. It cannot tell whether the earlier rejoin has completed.
  if (unfinished !== null) return state;
  // pg_rewind found no divergence, so follow that primary. Otherwise the same uncertainty would cause another rewind.
  return { ...state, rejoin: "0.0", pointedAt: token };
}
