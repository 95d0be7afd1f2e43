import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeInput } from "../../../../src/control/failover/decisions.js";
import { decideNode } from "../../../../src/control/failover/node.js";
import type { Token } from "../../../../src/control/values/token.js";
import { nodeInput, position, steadyCluster } from "../fixtures.js";
import { elect, heard, promotion, retag } from "../leader-fixtures.js";

type Steady = ReturnType<typeof steadyCluster>;
interface Change extends Partial<Omit<NodeInput, "server" | "offered">> {
  readonly server?: Partial<NodeInput["server"]>;
  readonly offered?: Partial<NonNullable<NodeInput["offered"]>>;
}

function recruiting(): Steady {
  const cluster = steadyCluster();
  cluster.begin();
  return cluster;
}

/** Node b has replayed up to 0/200, and a offers WAL up to 0/400. */
function act({ state, first: token }: Steady, { server, offered, ...rest }: Change = {}): string {
  const offer = { token, timeline: 2, endLsn: "0/400" };
  const action = decideNode(
    nodeInput(state, {
      pointedAt: token,
      server: { timeline: 2, replayLsn: "0/200", markerToken: token, followingToken: token, ...server },
      offered: { source: 1, offer, hasExited: false, receivedLsn: null, isSlow: false, ...offered },
      ...rest,
    }),
  );
  return action.type === "takeWal" ? `takeWal from ${action.fromLsn}` : action.type;
}

test("a standby fetches offered WAL before it reports, from the end of what it has", () => {
  assert.equal(act(recruiting()), "takeWal from 0/200");
  assert.equal(act(recruiting(), { offered: { receivedLsn: "0/300" } }), "takeWal from 0/300");
  assert.equal(act(recruiting(), { offered: { receivedLsn: "0/100" } }), "takeWal from 0/200");
  assert.equal(act(recruiting(), { offered: { receivedLsn: "0/400" } }), "pledge");
});

test("a standby that fetches slowly reports first, and then continues", () => {
  const cluster = recruiting();
  assert.equal(act(cluster, { offered: { isSlow: true } }), "pledge");
  assert.equal(act(cluster, { offered: { isSlow: true }, pledgedFor: cluster.state.current }), "takeWal from 0/200");
});

test("before a failover has begun, WAL is fetched only if the primary's server has exited", () => {
  assert.equal(act(steadyCluster()), "none");
  assert.equal(act(steadyCluster(), { offered: { hasExited: true } }), "takeWal from 0/200");
});

test("a node that was chosen, but not promoted, fetches WAL in the next election like any standby", () => {
  const cluster = recruiting();
  cluster.promote(2, cluster.first);
  cluster.apply({ type: "grant", token: cluster.state.current as Token });
  cluster.begin();
  assert.equal(cluster.state.lastGranted?.holder, 2);
  assert.equal(act(cluster), "takeWal from 0/200");
});

test("no WAL is fetched once a node has been chosen", () => {
  const cluster = recruiting();
  cluster.promote(3, cluster.first);
  assert.equal(act(cluster, { offered: { hasExited: true } }), "pledge");
});

const unfit: Record<string, Change> = {
  "lacks the primary's marker": { server: { markerToken: null } },
  "is on another timeline": { server: { timeline: 3 } },
  "is rejoining": { server: { rejoining: true } },
  "rejects connections and has not pledged": { server: { reachable: false } },
  "follows an upstream that is not recorded": {
    pointedAt: null,
    server: { followingToken: null, followsUnknown: true },
  },
};
for (const [what, change] of Object.entries(unfit)) {
  test(`a standby that ${what} fetches no WAL`, () => assert.equal(act(recruiting(), change), "pledge"));
}

test("a standby that rejects connections fetches WAL once it has pledged", () => {
  const cluster = recruiting();
  const change = { server: { reachable: false, followingToken: null }, pledgedFor: cluster.state.current };
  assert.equal(act(cluster, change), "takeWal from 0/200");
});

test("a standby that cannot be promoted fetches no WAL", () => {
  const cluster = recruiting();
  retag(cluster, 2, { nofailover: true });
  assert.equal(act(cluster), "pledge");
});

test("a cascaded standby fetches WAL only once it has left its upstream", () => {
  const cluster = recruiting();
  retag(cluster, 2, { replicatefrom: "c" });
  assert.equal(act(cluster), "pledge");
  assert.equal(act(cluster, { server: { followingToken: null, streaming: true } }), "pledge");
  assert.equal(act(cluster, { server: { followingToken: null } }), "takeWal from 0/200");
});

test("a standby that may not have read its handed WAL pledges before it follows the new primary", () => {
  const cluster = steadyCluster();
  cluster.failover(3, cluster.first, 3, "0/200");
  const detached = { followingToken: null };
  assert.equal(act(cluster, { server: detached }), "follow");
  assert.equal(act(cluster, { server: { ...detached, hasHandedWal: true } }), "pledge");
});

/** The last commit of a ends at 0/300, and its WAL at 0/400. */
function choose(cluster: Steady, b: string, c: string, waitedMs = 0): string {
  const token = cluster.first;
  const [lastCommit, walOffer] = [
    { token, lsn: "0/300" },
    { token, timeline: 2, endLsn: "0/400" },
  ];
  const gossip = heard({ 1: { role: "stopped", endOf: token, crashWaitMs: 30_000, lastCommit, walOffer } });
  const reports = {
    1: { kind: "unable", why: "" },
    2: position({ token, lsn: b }),
    3: position({ token, lsn: c }),
  } as const;
  return elect(cluster, reports, {
    selfId: 2,
    mayGrant: { ok: true, why: "" },
    gossip,
    phaseSinceMs: 100_000 - waitedMs,
    outageSinceMs: 99_000,
  });
}

test("the election waits briefly for the end of the offered WAL, and longer for the last commit", () => {
  assert.equal(choose(recruiting(), "0/200", "0/400"), "promote 3");
  assert.match(choose(recruiting(), "0/300", "0/200", 99), /waiting a moment for b to fetch/);
  assert.equal(choose(recruiting(), "0/300", "0/200", 100), "promote 2");
  assert.match(choose(recruiting(), "0/280", "0/200", 100), /waiting for a to hand over its WAL or recover/);
});

test("a promotion records that nothing is lost only if the node has reached the end of a final offer", () => {
  const isExact = (lsn: string, finality: { isFinal?: true }) => {
    const cluster = recruiting();
    const token = cluster.first;
    const walOffer = { token, timeline: 2, endLsn: "0/400", ...finality };
    const gossip = heard({ 1: { role: "stopped", endOf: token, crashWaitMs: 0, walOffer } });
    const report = position({ token, timeline: 2, lsn });
    return promotion(cluster, { 2: report, 3: report }, { selfId: 2, gossip, phaseSinceMs: 99_000 }).loss?.exact;
  };
  assert.deepEqual(
    [isExact("0/400", { isFinal: true }), isExact("0/3F8", { isFinal: true }), isExact("0/400", {})],
    [true, false, false],
  );
});

test("the election waits briefly for a preferred standby to catch up", () => {
  const cluster = recruiting();
  retag(cluster, 3, { failoverPriority: 1000 });
  assert.match(choose(cluster, "0/400", "0/200"), /waiting a moment for c to fetch/);
  assert.equal(choose(cluster, "0/400", "0/400"), "promote 3");
  assert.equal(choose(cluster, "0/400", "0/200", 100), "promote 2");
});
