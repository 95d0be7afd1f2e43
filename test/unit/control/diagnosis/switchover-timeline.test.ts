import assert from "node:assert/strict";
import { test } from "node:test";
import { switchoverTimeline } from "../../../../src/control/diagnosis/switchover-timeline.js";
import type { HistoryEntry } from "../../../../src/control/state/control-state.js";

function timeline(...steps: Array<[kind: string, node: string, more?: Partial<HistoryEntry>]>): string[] {
  const history = steps.map(([kind, node, more], at) => ({
    index: at + 1,
    atMs: 1000 + 10 * at,
    kind,
    token: null,
    node,
    text: "token 4.17, lease, 0/3000060",
    ...more,
  }));
  return switchoverTimeline({ history }, 1).map((line) => line.trim());
}

test("a switchover's timeline has no protocol terms", () => {
  const loss = { bytes: 0, transactions: 0, exact: true };
  assert.deepEqual(
    timeline(
      ["opened", "a"],
      ["handover", "a"],
      ["release", "a"],
      ["begin", "a"],
      ["promote", "b", { loss }],
      ["grant", "b"],
      ["marked", "b"],
      ["opened", "b"],
      ["beginSetChange", "b"],
    ),
    [
      "0 ms  Node a is preparing to hand over, and still accepts writes.",
      "10 ms  Node a has stopped accepting writes.",
      "30 ms  Promoting node b, which has all committed transactions.",
      "60 ms  Node b accepts writes.",
    ],
  );
});

test("a switchover's timeline keeps a possible loss of data and of slots", () => {
  const loss = { bytes: 0, transactions: null, exact: false };
  const slots = { text: 'Slot "cdc" was lost.' };
  assert.deepEqual(timeline(["opened", "a"], ["begin", "a"], ["promote", "b", { loss }], ["recordSlots", "b", slots]), [
    "0 ms  Choosing a new primary to replace a.",
    '10 ms  Promoting node b, which may lack the last transactions; see "pg_replica history".',
    '20 ms  Slot "cdc" was lost.',
  ]);
});
