import assert from "node:assert/strict";
import { test } from "node:test";
import { countUnanswered } from "../../../../src/control/failover/tenure-end.js";
import { steadyCluster } from "../fixtures.js";
import { heard, now } from "../leader-fixtures.js";

test("a stopping primary waits for the live standbys that have not reported their final position", () => {
  const { state, first } = steadyCluster();
  const count = (...given: Parameters<typeof heard>) => countUnanswered(state, first, heard(...given), now);
  assert.equal(count({ 2: {}, 3: {} }), 2);
  assert.equal(count({ 2: { endOf: first }, 3: {} }), 1);
  assert.equal(count({ 2: { role: "stopped" }, 3: {} }), 1);
  assert.equal(count({ 2: {}, 3: {} }, state.leaseMs + 1), 0);
});

test("in a switchover it waits only for the target, or else for the preferred standby", () => {
  for (const [target, awaited, other] of [
    [3, 3, 2],
    [null, 2, 3],
  ] as const) {
    const cluster = steadyCluster();
    const token = cluster.first;
    cluster.apply({ type: "handover", from: token, target });
    const afterAnswerOf = (id: number) =>
      countUnanswered(cluster.state, token, heard({ 2: { token }, 3: { token }, [id]: { token, endOf: token } }), now);
    assert.deepEqual([afterAnswerOf(awaited), afterAnswerOf(other)], [0, 1]);
  }
});
