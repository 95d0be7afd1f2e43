/** Summarizes the course of a switchover. The history has every step. */

import type { HistoryEntry } from "../state/control-state.js";
import type { NodeView } from "../view/node-view.js";

/** Steps that take no time of their own and call for no action. */
const internalKinds: readonly string[] = ["grant", "marked", "beginSetChange", "settleSetChange"];

/** Formats the history entries after `index`, timed from the first. */
export function switchoverTimeline({ history }: Pick<NodeView, "history">, index: number): string[] {
  const entries = history.filter((entry) => entry.index > index && !internalKinds.includes(entry.kind));
  const startMs = entries[0]?.atMs ?? 0;
  return entries.flatMap((entry, at) => {
    const text = describeStep(entry, entries[at - 1]);
    return text === null ? [] : [`${String(entry.atMs - startMs).padStart(7)} ms  ${text}`];
  });
}

function describeStep({ kind, node, text, loss }: HistoryEntry, previous: HistoryEntry | undefined): string | null {
  switch (kind) {
    case "handover":
      return `Node ${node} is preparing to hand over, and still accepts writes.`;
    case "release":
      return `Node ${node} has stopped accepting writes.`;
    case "begin":
      return previous?.kind === "release" ? null : `Choosing a new primary to replace ${node}.`;
    case "promote":
      return `Promoting node ${node}${describeLoss(loss)}.`;
    case "opened":
      // A second sentence says that a scheduled switchover was dropped.
      return `Node ${node} accepts writes.${/\.( .*)/.exec(text)?.[1] ?? ""}`;
    default:
      return text;
  }
}

/** A primary that fails in the middle of a switchover is replaced as in any failover. */
function describeLoss(loss: HistoryEntry["loss"]): string {
  if (loss === undefined) return "";
  if (loss.exact && loss.bytes === 0 && loss.transactions === 0) return ", which has all committed transactions";
  return ', which may lack the last transactions; see "pg_replica history"';
}

/** What a switchover or failover that has not finished is waiting for. */
export function describeUnfinishedSwitchover({ phase, primary, switchover, waitingFor }: NodeView): string {
  if (phase === "steady") return switchover ?? `${primary ?? "the old primary"} has not handed over yet`;
  if (phase === "recruit") return waitingFor ?? "no new primary has been chosen yet";
  return "the new primary does not accept writes yet";
}

/** Tells an operator whose command has stopped waiting whether the change goes on, and how to end it. */
export function describeContinuation(view: NodeView | null): string {
  if (view?.phase === "steady") {
    return 'The switchover goes on. Cancel it with "pg_replica switchover --cancel", or replace the primary at once with "pg_replica failover".';
  }
  const redirect = 'To have another node promoted, run "pg_replica failover --candidate NODE".';
  if (view !== null) return `The change of primary goes on, and can no longer be canceled. ${redirect}`;
  return `The change of primary goes on without this node. Run "pg_replica list" on another node. ${redirect}`;
}
