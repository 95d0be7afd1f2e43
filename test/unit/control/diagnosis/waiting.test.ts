import assert from "node:assert/strict";
import { test } from "node:test";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { groupByCause, verdictsOf, writesVerdict } from "../../../../src/control/diagnosis/problems.js";
import { areCommitsStalled, waitView } from "../../../../src/control/diagnosis/waiting.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { primaryView } from "../../http/fake-view.js";
import { gossip, quorumCluster } from "../fixtures.js";

const { state, first } = quorumCluster();
const stalled = { role: "primary", lease: { token: first, remainingMs: 500 }, commitsStalled: true } as const;

/** Node 1 is the primary, and node 2 the Raft leader. */
function waitOf(primary: Partial<Gossip>, leader: Partial<Gossip> = {}, nowMs = 0) {
  const heard = [gossip(1, primary), gossip(2, leader)].map(
    (one) => [one.id, { gossip: one, receivedAtMs: 0 }] as const,
  );
  return waitView(state, new Map(heard), 2, nowMs);
}

test("a commit that waits briefly is no stall", () => {
  assert.deepEqual([undefined, 0, 2999, 3000].map(areCommitsStalled), [false, false, false, true]);
});

test("the primary's report of a stall is an outage, although every standby streams", () => {
  const view = primaryView(waitOf(stalled));
  const [outlook, problems] = [failoverOutlook(view), groupByCause(diagnose(view))];
  assert.equal(writesVerdict(view, outlook, problems), null);
  assert.match(
    verdictsOf(view, outlook, problems)[0]?.text ?? "",
    /^No node accepts writes: commits wait for 1 of b, c besides the primary a; one has been unconfirmed/,
  );
});

test("a stall is not reported from a primary that is silent or has no lease", () => {
  assert.deepEqual(waitOf(stalled, {}, state.leaseMs + 1), { waitingFor: null });
  assert.deepEqual(waitOf({ ...stalled, lease: null }), { waitingFor: null });
});

test("the leader's words are kept if they say which standbys the commits wait for", () => {
  const leader = { waitingFor: "no WAL is reaching b, c", commitsWait: true };
  assert.deepEqual(waitOf(stalled, leader), leader);
  assert.equal(waitOf(stalled, { waitingFor: "something else", commitsWait: false }).commitsWait, true);
});
