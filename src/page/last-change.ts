/** Finds the changes of primary in the history. Pure. */
import type { PageEvent } from "../http/page-model.js";

export function lastChangeText(events: readonly PageEvent[], formatTime: (atMs: number) => string): string {
  const at = events.findLastIndex(({ kind }) => kind === "opened");
  const opened = events[at];
  if (opened === undefined) return "The recent history has no change of primary.";
  const previous = events.slice(0, at).findLastIndex(({ kind }) => kind === "opened");
  const steps = events.slice(previous + 1, at);
  const time = formatTime(opened.atMs);
  const from = events[previous]?.node ?? steps.find(({ kind }) => kind === "begin")?.node ?? null;
  if (from === null) return `Node ${opened.node} has been the primary since ${time}.`;
  if (from === opened.node) return `Node ${from} resumed as primary on ${time}.`;
  const request = steps.findLast(({ kind }) => kind === "handover" || kind === "cancelHandover");
  const isPlanned = request?.kind === "handover" && steps.some(({ kind }) => kind === "release");
  return `Latest change of primary: ${isPlanned ? "switchover" : "failover"} from ${from} to ${opened.node} on ${time}.`;
}

/** Returns the entry that has ended the first switchover after `index`, or undefined while that has not begun or ended. */
export function switchoverEnd(events: readonly PageEvent[], index: number): PageEvent | undefined {
  const start = events.find((event) => event.index > index && event.kind === "handover");
  return (
    start && events.find((event) => event.index > start.index && ["cancelHandover", "opened"].includes(event.kind))
  );
}
