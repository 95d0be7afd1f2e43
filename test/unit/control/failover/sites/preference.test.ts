import assert from "node:assert/strict";
import { test } from "node:test";
import { isInterim, returnToPreferredSite } from "../../../../../src/control/failover/sites/preference.js";
import type { Recruit, Report } from "../../../../../src/control/state/promotion.js";
import { type Finding, warning } from "../../../../../src/control/values/findings.js";
import {
  beginSet,
  type Cluster,
  leaderInput,
  position,
  quorumCluster,
  settleSet,
  steadyCluster,
} from "../../fixtures.js";
import { down, heard, pause, reports, retag } from "../../leader-fixtures.js";

/** Only node 3 is in the preferred site. */
function preferringThird<T extends Cluster>(cluster: T): T {
  cluster.apply({ type: "configure", base: 0, document: { sites: { preferred: "west" } }, summary: "" });
  for (const { id } of cluster.state.members) retag(cluster, id, { site: id === 3 ? "west" : "east" });
  return cluster;
}

interface Choice {
  readonly begin?: Partial<Pick<Recruit, "target" | "reason">>;
  readonly chosen?: number;
  readonly third?: Report;
  readonly nofailover?: boolean;
}

function isChoiceInterim({ begin = {}, chosen = 2, third = position(), nofailover = false }: Choice): boolean {
  const cluster = preferringThird(steadyCluster());
  retag(cluster, 3, { nofailover });
  cluster.begin(begin);
  const { state } = cluster;
  assert(state.phase.kind === "recruit");
  const input = leaderInput(state, { reports: reports({ 2: position({ lsn: "0/300" }), 3: third }) });
  return isInterim(input, state.phase, state.members[chosen - 1] ?? assert.fail());
}

test("a node is promoted as an interim primary if the preferred site is running but behind", () => {
  assert.equal(isChoiceInterim({}), true);
});

for (const [when, choice] of [
  ["the operator named the node", { begin: { reason: "operator", target: 2 } }],
  ["it ends a switchover", { begin: { reason: "switchover" } }],
  ["the node is in the preferred site", { chosen: 3, third: position({ lsn: "0/400" }) }],
  ["the preferred site has reported no position", { third: down }],
  ["no node in the preferred site can be promoted", { nofailover: true }],
] satisfies Array<[string, Choice]>) {
  test(`a promotion is permanent if ${when}`, () => {
    assert.equal(isChoiceInterim(choice), false);
  });
}

/** Fails over to node 2 as an interim primary. */
function withInterim(cluster: ReturnType<typeof steadyCluster>): Cluster {
  const token = preferringThird(cluster).begin();
  cluster.apply({ type: "promote", token, node: 2, parent: cluster.first, lsn: "0/200", interim: true, text: "" });
  cluster.grant();
  cluster.opened(3, "0/200");
  return cluster;
}

/** The target of the switchover that is proposed when both standbys have caught up with node 2, or null. */
function returnsTo(
  { state }: Cluster,
  preferredLibc = "2.36",
  findings: Finding[] = [],
  preferred = {},
): number | null {
  const token = state.current;
  const gossip = heard({
    1: { token },
    2: {
      role: "primary",
      state: "running",
      token,
      writeLsn: "0/200",
      collations: { libc: "2.36" },
      readiness: { findings, hbaRevision: 0 },
    },
    3: { token, collations: { libc: preferredLibc }, ...preferred },
  });
  const action = returnToPreferredSite(leaderInput(state, { gossip }));
  if (action === null) return null;
  assert(action.type === "propose" && action.command.type === "handover");
  return action.command.target;
}

test("only an interim primary switches over to the preferred site", () => {
  assert.equal(returnsTo(withInterim(steadyCluster())), 3);
  const cluster = preferringThird(steadyCluster());
  cluster.failover(2, cluster.first, 3, "0/200");
  assert.equal(returnsTo(cluster), null);
});

test("an interim primary stays if the preferred node has another collation version", () => {
  assert.equal(returnsTo(withInterim(steadyCluster()), "2.41"), null);
});

test("an interim primary stays if the preferred node lacks a slot or unarchived WAL", () => {
  assert.equal(returnsTo(withInterim(steadyCluster()), "2.36", [], { lacksRetainedWal: true }), null);
});

test("an interim primary stays if it could not replicate from the preferred node", () => {
  const closed = (peer: number) => [{ ...warning("login", "", "", ""), blocks: ["replication"], peer }];
  assert.equal(returnsTo(withInterim(steadyCluster()), "2.36", closed(3)), null);
  assert.equal(returnsTo(withInterim(steadyCluster()), "2.36", closed(1)), 3);
});

test("a promotion is permanent if the preferred node has just failed to open", () => {
  const cluster = preferringThird(steadyCluster());
  const token = cluster.begin();
  cluster.apply({ type: "promote", token, node: 3, parent: cluster.first, lsn: "0/200", text: "" });
  cluster.grant();
  cluster.begin({ reason: "open-timeout" });
  const { state } = cluster;
  assert(state.phase.kind === "recruit");
  const input = leaderInput(state, { reports: reports({ 2: position({ lsn: "0/300" }), 3: position() }) });
  assert.equal(isInterim(input, state.phase, state.members[1] ?? assert.fail()), false);
});

test("an interim primary stays while an operation runs", () => {
  const cluster = withInterim(steadyCluster());
  const steps = [{ action: "restart", node: "a", text: "restart a" }] as const;
  const plan = { kind: "rollingRestart", primary: "b", timeoutMs: 1000, steps } as const;
  cluster.apply({ type: "startOperation", id: 1, plan, requestedBy: "ann" });
  assert.equal(returnsTo(cluster), null);
});

test("an interim primary stays while automatic failover is paused", () => {
  const cluster = withInterim(steadyCluster());
  pause(cluster);
  assert.equal(returnsTo(cluster), null);
});

test("a switchover of an earlier primary does not count as the interim primary's attempt", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "handover", from: cluster.first, target: 3 });
  assert.equal(returnsTo(withInterim(cluster)), 3);
});

test("in quorum mode, an interim primary stays until the preferred node has fully entered the synchronous set", () => {
  const cluster = withInterim(quorumCluster(["a", "b", "c"], 1, [1, 2]));
  assert.equal(returnsTo(cluster), null);
  beginSet(cluster, [1, 2, 3], 1);
  assert.equal(returnsTo(cluster), null);
  settleSet(cluster);
  assert.equal(returnsTo(cluster), 3);
});
