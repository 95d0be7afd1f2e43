/** What a failover lost: estimated when it is decided, measured when the old primary is back. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { historyRow } from "../../../../../src/agent/commands/history-row.js";
import { decideLeader } from "../../../../../src/control/failover/leader.js";
import { discardsNoCommits } from "../../../../../src/control/failover/lineage/loss.js";
import { decideNode } from "../../../../../src/control/failover/node.js";
import type { CommandBody } from "../../../../../src/control/state/entries.js";
import { describeKeptWal, type KeptWal } from "../../../../../src/control/state/history-texts.js";
import type { Loss, Report } from "../../../../../src/control/state/promotion.js";
import { promotionOf } from "../../../../../src/control/state/queries.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { formatToken } from "../../../../../src/control/values/token.js";
import { type Unable, unable } from "../../../../../src/control/values/unable.js";
import { lossFindings, lossViews, recentlyLostTransactions } from "../../../../../src/control/view/losses.js";
import {
  type Cluster,
  gossip,
  leaderInput,
  nodeInput,
  position,
  quorumCluster,
  steadyCluster,
} from "../../fixtures.js";
import { grantTo } from "../../leader-fixtures.js";

function promoted(cluster: Cluster, reports: ReadonlyMap<number, Report>, writeLsn: string | null): CommandBody {
  const action = decideLeader(
    leaderInput(cluster.state, {
      selfId: 2,
      reports,
      firstReportMs: 1,
      gossip: new Map([[1, { receivedAtMs: 1, gossip: gossip(1, { role: "primary", writeLsn }) }]]),
    }),
  );
  assert.ok(action.type === "propose" && action.command.type === "promote", JSON.stringify(action));
  return action.command;
}

function estimate(cluster: Cluster & { first: Token }, writeLsn: string | null, lsn = "0/200"): Loss | undefined {
  cluster.begin();
  const at = position({ token: cluster.first, lsn });
  const command = promoted(cluster, new Map([2, 3].map((id) => [id, at])), writeLsn);
  cluster.apply(command);
  const entry = cluster.state.history.at(-1);
  assert.equal(entry?.kind, "promote");
  assert.deepEqual(promotionOf(cluster.state, cluster.first)?.loss, entry?.loss, "kept with the tenure that ended");
  return entry?.loss;
}

test("F33: a failover's history entry gives a lower bound for the lost WAL", () => {
  assert.deepEqual(estimate(steadyCluster(), "0/300"), { bytes: 256, transactions: null, exact: false });
  assert.deepEqual(estimate(steadyCluster(), "0/200"), { bytes: 0, transactions: null, exact: false });
  assert.deepEqual(estimate(steadyCluster(), null), { bytes: null, transactions: null, exact: false });
});

test("the loss is exactly zero if the new primary has all WAL of a clean shutdown", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/200", text: "t" });
  assert.deepEqual(estimate(cluster, "0/1F0"), { bytes: 0, transactions: 0, exact: true });
});

/** a is back, as a standby with all of its WAL replayed; b was promoted at 0/200. */
function oldPrimaryBack(
  cluster: Cluster & { first: Token },
  replayLsn: string,
  change: { promotedUnder?: Token } = {},
) {
  return decideNode(
    nodeInput(cluster.state, {
      selfId: 1,
      promotedUnder: cluster.first,
      server: { markerToken: cluster.first, replayLsn, timeline: 2 },
      ...change,
    }),
  );
}

function failedOver(cluster: Cluster & { first: Token }, writeLsn: string | null = "0/300"): Token {
  estimate(cluster, writeLsn);
  cluster.grant();
  cluster.opened(3, "0/200");
  return cluster.state.current as Token;
}

test("the old primary reports the end of its WAL before it is rewound", () => {
  const cluster = steadyCluster();
  const token = failedOver(cluster);
  const action = oldPrimaryBack(cluster, "0/350");
  assert.ok(action.type === "rejoin");
  const claim = { token, lost: cluster.first, fromLsn: "0/200", endLsn: "0/350", timeline: 2 };
  assert.deepEqual(action.loss, claim);
  const { timeline, ...told } = claim;
  cluster.apply({ type: "loss", ...told, node: 1, transactions: 3 });
  const entry = cluster.state.history.at(-1);
  const loss = { bytes: 0x150, transactions: 3, exact: true };
  assert.deepEqual([entry?.kind, entry?.node, entry?.loss], ["loss", "a", loss]);
  assert.match(
    entry?.text ?? "",
    /Node a, .* lost 3 of its committed transactions\. The 336 bytes of WAL from 0\/200 to 0\/350 /,
  );
  const again = oldPrimaryBack(cluster, "0/350");
  assert.equal(again.type === "rejoin" ? again.loss : "", null, "reported once");
});

test("the loss event names where the old primary keeps the WAL, or the usual place if it could not report that", () => {
  const lossAfter = (kept: KeptWal | Unable | null) => {
    const cluster = steadyCluster();
    const token = failedOver(cluster);
    if (kept !== null) cluster.apply({ type: "notice", text: `Node a ${describeKeptWal("0/200", kept)}.` });
    cluster.apply({
      type: "loss",
      token,
      lost: cluster.first,
      node: 1,
      fromLsn: "0/200",
      endLsn: "0/350",
      transactions: 3,
    });
    return cluster.state.history.at(-1)?.text ?? "";
  };
  assert.match(lossAfter({ path: "/x", isComplete: true }), /successor\. Node a keeps its WAL past 0\/200 in "\/x"\.$/);
  assert.match(lossAfter({ path: "/x", isComplete: false }), /keeps part of its WAL/);
  assert.match(lossAfter(unable("no space")), /could not keep its WAL past 0\/200 .*no space\.$/);
  assert.match(lossAfter(null), /it is in pgsql_tmp\.diverged in its state directory\.$/);
});

test("a fully replicated old primary reports no loss and follows", () => {
  const cluster = steadyCluster();
  const token = failedOver(cluster);
  const action = oldPrimaryBack(cluster, "0/200");
  assert.ok(action.type === "follow");
  assert.deepEqual(action.loss, { token, lost: cluster.first, fromLsn: "0/200", endLsn: "0/200", timeline: 2 });
  cluster.apply({
    type: "loss",
    token,
    lost: cluster.first,
    node: 1,
    fromLsn: "0/200",
    endLsn: "0/200",
    transactions: 0,
  });
  assert.match(cluster.state.history.at(-1)?.text ?? "", /Nothing that it had written was lost/);
});

test("a promotion whose marker no other node has is lost from its switch point onward", () => {
  const cluster = steadyCluster();
  // b opens on timeline 3 at 0/200 and dies before anybody has its marker; c goes on from a's history at 0/1F0.
  const lost = failedOver(cluster);
  cluster.begin();
  const token = cluster.promote(3, cluster.first);
  cluster.grant();
  cluster.opened(4, "0/1F0");
  const action = decideNode(
    nodeInput(cluster.state, {
      selfId: 2,
      promotedUnder: lost,
      server: { markerToken: lost, replayLsn: "0/400", timeline: 3 },
    }),
  );
  assert.ok(action.type === "rejoin");
  assert.deepEqual(action.loss, { token, lost, fromLsn: "0/1F0", endLsn: "0/400", timeline: 3 });
});

test("a standby, or a node that has since followed another primary, reports no loss", () => {
  const cluster = steadyCluster();
  failedOver(cluster);
  const standby = decideNode(
    nodeInput(cluster.state, { selfId: 3, server: { markerToken: cluster.first, replayLsn: "0/250", timeline: 2 } }),
  );
  assert.equal(standby.type === "rejoin" ? standby.loss : "", null);
  const token = cluster.state.current as Token;
  const followed = decideNode(
    nodeInput(cluster.state, {
      selfId: 1,
      promotedUnder: cluster.first,
      pointedAt: token,
      server: { markerToken: token, replayLsn: "0/350", timeline: 3 },
    }),
  );
  assert.equal(followed.type === "follow" ? followed.loss : "", null);
});

test("in quorum mode lost WAL is reported as unacknowledged, unless an operator accepted data loss", () => {
  const measured = (allowDataLoss: boolean, transactions: number | null = 2) => {
    const cluster = quorumCluster();
    cluster.begin({ allowDataLoss });
    const at = position({ token: cluster.first, lsn: "0/200" });
    cluster.apply(promoted(cluster, new Map([2, 3].map((id) => [id, at])), "0/300"));
    cluster.grant();
    cluster.opened(3, "0/200");
    const token = cluster.state.current as Token;
    const told = { token, lost: cluster.first, node: 1, fromLsn: "0/200", endLsn: "0/350", transactions };
    cluster.apply({ type: "loss", ...told });
    return cluster.state.history.at(-1)?.text ?? "";
  };
  assert.match(measured(false), /No acknowledged commit was lost/);
  assert.match(measured(false, null), /only those that pg_replica.honor_synchronous_commit exempted/);
  assert.match(measured(true), /lost 2 of its committed transactions/);
});

test("only the former primary reports a loss, for a later promotion, and the first report is kept", () => {
  const cluster = steadyCluster();
  const token = failedOver(cluster);
  const told = { lost: cluster.first, node: 1, fromLsn: "0/200", endLsn: "0/350", transactions: 3 };
  cluster.refused({ type: "loss", ...told, token, node: 2 }, "not-holder");
  cluster.refused({ type: "loss", ...told, token: cluster.first }, "stale-token");
  cluster.refused({ type: "loss", ...told, token, lost: { term: 9, index: 9 } }, "not-holder");
  cluster.apply({ type: "loss", ...told, token });
  const { history } = cluster.state;
  cluster.apply({ type: "loss", ...told, token, endLsn: "0/900" });
  assert.equal(cluster.state.history, history, formatToken(token));
});

test("an unknown transaction count is not reported as zero", () => {
  const cluster = steadyCluster();
  const token = failedOver(cluster);
  const told = { token, lost: cluster.first, node: 1, fromLsn: "0/200", endLsn: "0/350" };
  cluster.apply({ type: "loss", ...told, transactions: null });
  const entry = cluster.state.history.at(-1);
  assert.deepEqual(entry?.loss, { bytes: 336, transactions: null, exact: true });
  assert.match(entry?.text ?? "", /were not counted/);
});

function reported({ state }: Cluster, laterMs = 0) {
  const losses = lossViews(state, (state.history.at(-1)?.atMs ?? 0) + laterMs);
  return [recentlyLostTransactions(losses), lossFindings(losses).length];
}

test("a loss is reported as unknown until the old primary has counted it, and then for a day", () => {
  for (const transactions of [0, 3, null]) {
    const cluster = steadyCluster();
    assert.deepEqual(reported(cluster), [0, 0]);
    const token = failedOver(cluster, "0/200");
    assert.deepEqual(reported(cluster), [null, 1]);
    assert.equal(cluster.state.history.map(historyRow).findLast(({ kind }) => kind === "promote")?.lost_bytes, null);
    cluster.apply({
      type: "loss",
      token,
      lost: cluster.first,
      node: 1,
      fromLsn: "0/200",
      endLsn: "0/300",
      transactions,
    });
    assert.deepEqual(reported(cluster), [transactions, transactions === 0 ? 0 : 1]);
    assert.deepEqual(reported(cluster, 86_400_000), [0, 0]);
  }
});

test("a failover under the quorum guarantee reports no loss", () => {
  const cluster = quorumCluster();
  estimate(cluster, "0/300");
  assert.deepEqual(reported(cluster), [0, 0]);
});

test("no loss is reported once the old primary has resumed its history after an abandoned promotion", () => {
  const cluster = steadyCluster();
  estimate(cluster, "0/300");
  cluster.grant();
  assert.deepEqual(reported(cluster), [null, 1]);
  grantTo(cluster, 1, cluster.first);
  assert.deepEqual(reported(cluster), [0, 0]);
});

test("the loss of a removed primary keeps its name, and does not advise starting it", () => {
  const cluster = steadyCluster();
  failedOver(cluster);
  const [loss] = lossViews({ ...cluster.state, members: cluster.state.members.filter(({ id }) => id !== 1) }, 0);
  assert.equal(loss?.node, "a");
  assert.match(loss?.advice ?? "", /has been removed/);
});

test("discarded WAL may expire only if no failover since the histories parted can have lost a commit", () => {
  const failedOver = (cluster: Cluster & { first: Token }, change: { allowDataLoss?: boolean } = {}) => {
    cluster.begin(change);
    const token = cluster.state.current as Token;
    const loss = { bytes: 0, transactions: null, exact: false };
    cluster.apply({ type: "promote", token, node: 2, parent: cluster.first, lsn: "0/200", loss, text: "" });
    return (pointedAt: Token | null = cluster.first, relaxed: Token | null = null, timeline: number | null = null) =>
      discardsNoCommits(cluster.state, token, { marker: null, promotedUnder: null, pointedAt, timeline }, relaxed);
  };
  assert.equal(failedOver(steadyCluster())(), false);
  assert.equal(failedOver(quorumCluster(), { allowDataLoss: true })(), false);
  const cluster = quorumCluster();
  const mayExpire = failedOver(cluster);
  assert.equal(mayExpire(), true);
  assert.equal(mayExpire(cluster.first, cluster.first), false, "some commits were exempt");
  assert.equal(mayExpire(null), false, "the node's history is unknown");
  assert.equal(mayExpire(cluster.state.current), false, "no failover explains the divergence");
  const timeline = cluster.state.promotions[0]?.timeline ?? 0;
  assert.equal(mayExpire(cluster.state.current, null, timeline), true, "it has overshot the switch point");
  assert.equal(mayExpire(cluster.first, null, timeline + 1), false, "it was promoted by hand");
});
