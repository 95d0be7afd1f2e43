import assert from "node:assert/strict";
import { test } from "node:test";
import { stragglers } from "../../../../src/control/failover/sufficiency.js";
import { leaderInput, position, steadyCluster } from "../fixtures.js";

test("the leader allows distant standbys a round trip to report their positions", () => {
  const { state } = steadyCluster();
  const reports = new Map([[1, position()]]);
  const waits = (now: number, roundTripMs: number) =>
    stragglers(leaderInput(state, { now, roundTripMs, reports, firstReportMs: 0 }), state.members) !== null;
  assert.deepEqual([waits(260, 0), waits(260, 250), waits(350, 250)], [false, true, false]);
});
