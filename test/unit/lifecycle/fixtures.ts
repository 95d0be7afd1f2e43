import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import type { RejoinJournal } from "../../../src/lifecycle/record.js";

export const order: RejoinIntent = {
  format: 1,
  token: "2.5",
  source: { node: "a", dsn: "host=a" },
  method: "rewind",
  why: "it has diverged",
  timeline: 3,
  systemIdentifier: "1",
};

export const layout = { format: 1, major: 15, walDirectory: null, tablespaces: {} } as const;
export const restart = { token: { term: 2, index: 5 }, awaitedUntilMs: 0 };

export function journalIn(phase: RejoinJournal["phase"]): RejoinJournal {
  return { format: 1, kind: "rejoin", phase, from: phase === "move-in" ? "staging" : null, recovered: false };
}
