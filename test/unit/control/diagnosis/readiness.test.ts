import assert from "node:assert/strict";
import { test } from "node:test";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { mayHaveDiverged } from "../../../../src/control/failover/lineage/divergence.js";
import { restartBlocker } from "../../../../src/control/values/findings.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { steadyCluster } from "../fixtures.js";

const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");
const dead = { role: "stopped", state: "unreachable", lastSeenMs: null } as const;
const witness = { role: "witness", state: "running" } as const;

function candidates(b: Partial<MemberView>, c: Partial<MemberView>, changes: Partial<NodeView> = {}): string {
  const outlook = failoverOutlook(
    primaryView({ members: [fakeMember(1, "a"), fakeMember(2, "b", b), fakeMember(3, "c", c)], ...changes }),
  );
  return outlook.ready ? outlook.candidates.join() : "none";
}

test("failover needs a majority without the primary and a standby that can be promoted", () => {
  assert.equal(candidates({ findings: [typo] }, {}), "b,c");
  assert.equal(candidates({ findings: [{ ...typo, blocks: ["promotion"] }] }, {}), "c");
  assert.equal(candidates({}, dead), "none");
  assert.equal(candidates({}, witness), "b");
  assert.equal(candidates({}, {}, { paused: true }), "none");
  assert.equal(candidates({ lagBytes: 1e9 }, { lagBytes: 1e9, receiveLagBytes: 1e9 }), "b");
});

test("a standby with doubtful databases can take over if no other can, unless it is known to be unfit", () => {
  const doubt = { ...typo, check: "compare", level: "warning", blocks: ["promotion"] } as const;
  assert.equal(candidates({ findings: [doubt] }, witness), "b");
  assert.equal(candidates({ findings: [{ ...doubt, level: "error" }] }, witness), "none");
  assert.equal(candidates({ findings: [doubt, { ...typo, blocks: ["promotion"] }] }, witness), "none");
});

test("a standby that streams but accepts no connections can take over if there is no other", () => {
  const closed = { role: "stopped", state: "unreachable", upstream: "a" } as const;
  assert.equal(candidates(closed, witness), "b");
  assert.equal(candidates(closed, {}), "c");
  assert.equal(candidates(closed, closed, { synchronous: "quorum", syncSet: { members: [1, 2, 3], acks: 1 } }), "b,c");
  assert.equal(candidates({ ...closed, findings: [{ ...typo, blocks: ["promotion"] }] }, witness), "none");
  assert.equal(candidates({ ...closed, upstream: null }, witness), "none");
});

test("in quorum mode a candidate needs standbys that can replicate from it", () => {
  const quorum = (...members: number[]) => ({ synchronous: "quorum", syncSet: { members, acks: 1 } }) as const;
  assert.equal(candidates({}, { findings: [{ ...typo, blocks: ["replication"], peer: 1 }] }, quorum(1, 2, 3)), "b,c");
  // If b had the last commit, c could neither confirm its commits nor take over.
  assert.equal(candidates({}, { findings: [{ ...typo, blocks: ["replication"], peer: 2 }] }, quorum(1, 2, 3)), "none");
  assert.equal(candidates({}, { role: "stopped", state: "rejoining" }, quorum(1, 2, 3)), "none");
  assert.equal(candidates({}, witness, quorum(1, 2)), "b");
});

test("a dead node is an error, a node without results is unknown, and a witness is fine", () => {
  const { findings: _, ...old } = fakeMember(2, "b");
  const members = [fakeMember(1, "a"), old, fakeMember(3, "c", dead), fakeMember(4, "d"), fakeMember(5, "w", witness)];
  assert.deepEqual(
    diagnose(primaryView({ members })).map(({ node, level }) => `${node} ${level}`),
    ["c error", "b unknown"],
  );
});

test("a standby past the switch point and a restarted primary count as diverged until they follow the new primary", () => {
  const cluster = steadyCluster();
  const { first, state: before } = cluster;
  const second = cluster.failover(2, first, 3, "0/5000");
  const standby = { marker: first, pointedAt: first, promotedUnder: null, replayLsn: "0/5000", timeline: 2 };
  assert.equal(mayHaveDiverged(cluster.state, standby), false);
  assert.equal(mayHaveDiverged(cluster.state, { ...standby, replayLsn: "0/5008" }), true);
  assert.equal(mayHaveDiverged(cluster.state, { ...standby, pointedAt: second, replayLsn: "0/5008" }), true);
  const rewound = { marker: second, pointedAt: second, promotedUnder: first, replayLsn: "0/6000", timeline: 3 };
  for (const state of [before, cluster.state]) {
    assert.equal(mayHaveDiverged(state, { ...standby, pointedAt: null, promotedUnder: first }), true);
    assert.equal(mayHaveDiverged(state, rewound), false);
  }
});
