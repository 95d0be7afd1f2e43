import assert from "node:assert/strict";
import { test } from "node:test";
import {
  commonPoints,
  isOnHistory,
  relationOf,
  targetsAbandonedTimeline,
  type WalHistory,
} from "../../../../src/control/standby-cluster/history.js";
import { judgeHistory } from "../../../../src/control/standby-cluster/verdict.js";
import { history, server } from "./builders.js";

const source = history(3, "0/500", [1, "0/100"]);
const relation = (own: WalHistory, other: WalHistory) => relationOf(own, other, commonPoints(own, other)[0] ?? null);

test("two timelines that begin at the same switch point share nothing after it", () => {
  const own = history(2, "0/300", [1, "0/100"]);
  assert.deepEqual(commonPoints(own, source), [{ timeline: 1, lsn: "0/100" }]);
  assert.equal(relation(own, source), "diverged");
});

test("a node is ahead only if its WAL contains all of the source's, on the source's timeline", () => {
  assert.equal(relation(history(4, "0/600", [1, "0/100"], [3, "0/500"]), source), "ahead");
  assert.equal(relation(history(4, "0/600", [1, "0/100"], [3, "0/400"]), source), "diverged");
  assert.equal(relation(history(1, "0/200"), { ...source, lsn: "0/100" }), "diverged");
});

test("a history file with the same switch points through other timelines leads elsewhere", () => {
  const through = (timeline: number) => history(4, "0/500", [1, "0/100"], [timeline, "0/200"]);
  assert(targetsAbandonedTimeline(through(2), through(3)));
  assert(!targetsAbandonedTimeline(through(3), through(3)));
});

test("a history file leads elsewhere once the source has passed its switch point", () => {
  const target = history(3, "0/300", [1, "0/100"], [2, "0/300"]);
  assert(targetsAbandonedTimeline(target, history(2, "0/900", [1, "0/100"])));
  assert(!targetsAbandonedTimeline(target, history(2, "0/300", [1, "0/100"])));
});

test("a position on a timeline that a history skips is not on that history", () => {
  const at = (timeline: number) => isOnHistory({ timeline, lsn: "0/100" }, source);
  assert.deepEqual([1, 2, 3].map(at), [true, false, true]);
});

test("an abandoned history file that is older than the node's timeline requires no restart", () => {
  const own = { ...source, lsn: "0/300" };
  const comparison = { own, target: history(2, "0/0", [1, "0/90"]), source: server({ history: source }), shared: own };
  assert.equal(judgeHistory(comparison, false).kind, "follow");
});
