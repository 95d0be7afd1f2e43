import assert from "node:assert/strict";
import { test } from "node:test";
import { Pledger } from "../../../../src/agent/failover/pledge.js";
import type { NodeAction } from "../../../../src/control/failover/decisions.js";
import type { Report } from "../../../../src/control/state/promotion.js";
import type { Token } from "../../../../src/control/values/token.js";
import { formatToken } from "../../../../src/control/values/token.js";
import { rejectingState } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { unreachable } from "../../../../src/postgres/observe/observe.js";
import type { PledgeOptions } from "../../../../src/postgres/replication/pledge.js";
import type { NodeState } from "../../../../src/storage/types.js";
import { type Cluster, newCluster, position, steadyCluster } from "../../control/fixtures.js";
import { retag } from "../../control/leader-fixtures.js";
import { failWith, ScriptedNode } from "./scripted-node.js";

/** A failover has begun, and the node has yet to answer. */
class Standby extends ScriptedNode {
  readonly token: Token;
  /** The token that is being replaced. */
  readonly from: Token | null;
  readonly pledger: Pledger;
  readonly reports: Array<[Token, Report]> = [];
  readonly pledges: PledgeOptions[] = [];
  missingVolume: string | null = null;
  damage: { damagedUpTo?: string } = {};

  constructor(cluster: Cluster = steadyCluster(), selfId = 2, nodeState: Partial<NodeState> = {}) {
    const from = cluster.state.current;
    super(cluster, selfId, { ...(from && { pointedAt: formatToken(from) }), ...nodeState });
    this.from = from;
    this.token = cluster.begin();
    this.seen = { ...this.seen, markerToken: from };
    this.pledger = new Pledger({
      ...this.context,
      volumes: { whyNotPromotable: () => this.missingVolume },
      outbox: { sendToLeader: ({ token, report }) => void this.reports.push([token, report]) },
      server: {
        pledge: async (options) => {
          this.pledges.push(options);
          await options.recorded;
          await this.step("stop receiver");
          return {
            lsn: "0/200",
            timeline: 2,
            markerToken: this.seen.markerToken,
            lastPrimaryLsn: null,
            ...this.damage,
          };
        },
        followViaConfigFile: () => this.step("clear upstream"),
        leftTimelineAt: () => null,
      },
      record: this.record,
      serverMonitor: this.serverMonitor,
    });
  }

  async answer(change: Partial<Extract<NodeAction, { type: "pledge" }>> = {}): Promise<void> {
    if (this.serverMonitor.last === null) await this.observe();
    const action = { type: "pledge", token: this.token, waitLsn: null, keepsDelay: false } as const;
    await this.clock.finish(this.pledger.answer({ ...action, text: "", ...change }));
  }

  /** The leader chooses `node` and grants it the token. */
  choose(node: number): void {
    this.cluster.promote(node, this.from);
    this.cluster.grant();
  }

  reportOf(change: Parameters<typeof position>[0] = {}): [Token, Report] {
    return [
      this.token,
      position({ token: this.from, followedSinceStart: false, isUnverified: true, pledgeMs: 0, ...change }),
    ];
  }
}

const rejecting = { ...unreachable("the database system is starting up", rejectingState), primaryConninfo: "" };
const waitingForWal = { ...rejecting, inRecovery: true, timeline: 2, replayLsn: "0/200", replayDone: true };

test("a standby records its pledge, stops its receiver and reports its position", async () => {
  const node = new Standby();
  await node.answer();
  assert.deepEqual(node.steps, ["record", "stop receiver"]);
  assert.deepEqual(node.reports, [node.reportOf()]);
  assert.deepEqual([node.record.pledge, node.pledger.pledgedFor], [node.token, node.token]);
});

test("a standby that lacks a volume withholds its position until it is ineligible", async () => {
  const node = new Standby();
  node.missingVolume = "tablespace 7 is missing";
  await node.answer();
  assert.deepEqual(node.reports, [[node.token, { kind: "unable", why: "tablespace 7 is missing" }]]);
  retag(node.cluster, 2, { nofailover: true });
  node.pledger.repeatReport();
  assert.deepEqual(node.reports.at(-1), node.reportOf());
});

test("a delayed standby keeps its delay before its record shows it, and withholds its position until then", async () => {
  const node = new Standby();
  node.seen = { ...node.seen, replayDelayMs: 1000 };
  await node.answer();
  assert.equal(node.pledges[0]?.keepsDelay, true);
  assert.deepEqual(node.reports, [[node.token, { kind: "unable", why: "it is a delayed standby" }]]);
  retag(node.cluster, 2, { nofailover: true });
  node.pledger.repeatReport();
  assert.deepEqual(node.reports.at(-1), node.reportOf());
});

test("a standby whose WAL only resembles that of a planned swap keeps no election waiting", async () => {
  const cluster = steadyCluster();
  const origin = { token: cluster.first, from: cluster.first, timeline: 2, lsn: "0/200", planned: true };
  cluster.state = { ...cluster.state, origin };
  const node = new Standby(cluster, 2, { pointedAt: formatToken({ term: 0, index: 1 }) });
  node.seen = { ...node.seen, markerToken: null };
  await node.answer();
  const why = "its WAL has not been compared with that of the cluster that handed over";
  assert.deepEqual(node.reports, [[node.token, { kind: "unable", why, isFinal: true }]]);
});

test("a standby whose delay is removed during a failover pledges again before it reports a position", async () => {
  const node = new Standby();
  node.seen = { ...node.seen, replayDelayMs: 1000 };
  await node.answer();
  node.seen = { ...node.seen, replayDelayMs: 0 };
  await node.observe();
  node.pledger.repeatReport();
  assert.deepEqual([node.pledger.pledgedFor, node.reports.at(-1)?.[1].kind], [null, "unable"]);
  await node.answer();
  assert.deepEqual([node.pledger.pledgedFor, node.reports.at(-1)], [node.token, node.reportOf()]);
});

test("a standby that reads a newer marker than it has reported reports again", async () => {
  for (const markerToken of [{ term: 1, index: 1 }, null]) {
    const node = new Standby();
    node.seen = { ...node.seen, markerToken };
    await node.answer();
    node.seen = { ...node.seen, markerToken: node.from };
    await node.observe();
    node.pledger.repeatReport();
    assert.equal(node.pledger.pledgedFor, null);
    await node.answer();
    assert.deepEqual([node.pledger.pledgedFor, node.reports.at(-1)], [node.token, node.reportOf()]);
  }
});

test("a pledge waits for WAL only if the old primary's shutdown checkpoint is known", async () => {
  for (const [waitLsn, waitMs] of [
    [null, 0],
    ["0/200", 5000],
  ] as const) {
    const node = new Standby();
    await node.answer({ waitLsn });
    assert.deepEqual([node.pledges[0]?.waitLsn, node.pledges[0]?.waitMs], [waitLsn, waitMs]);
  }
});

test("a standby that missed the candidate selection still pledges", async () => {
  const node = new Standby();
  node.choose(3);
  await node.answer();
  assert.deepEqual(node.steps, ["record", "stop receiver"]);
  assert.deepEqual(node.pledger.pledgedFor, node.token);
});

test("a report is repeated for a new leader, but not after the server has died", async () => {
  const node = new Standby();
  node.pledger.repeatReport();
  await node.answer();
  node.pledger.repeatReport();
  node.pledger.serverDied();
  node.pledger.repeatReport();
  assert.deepEqual(node.reports, [node.reportOf(), node.reportOf()]);
});

for (const [who, selfId, hasMarker, wasHolder] of [
  ["the replaced primary", 1, true, true],
  ["a replaced primary whose data lacks its marker", 1, false, false],
  ["a standby of the replaced primary", 2, true, false],
] as const) {
  test(`${who} ${wasHolder ? "claims" : "does not claim"} to have every acknowledged commit`, async () => {
    const cluster = steadyCluster();
    const node = new Standby(cluster, selfId, selfId === 1 ? { promotedUnder: formatToken(cluster.first) } : {});
    const token = hasMarker ? cluster.first : null;
    await node.observe({ markerToken: token });
    await node.answer();
    assert.deepEqual(node.reports, [node.reportOf({ token, wasHolder })]);
  });
}

test("before the first promotion, no node claims to have been the primary", async () => {
  const node = new Standby(newCluster());
  await node.answer();
  assert.deepEqual(node.reports, [node.reportOf({ token: null, wasHolder: false })]);
});

test("a server that rejects connections pledges only if its position is known", async () => {
  const known = new Standby();
  await known.observe(waitingForWal);
  await known.answer();
  assert.deepEqual([known.steps, known.reports], [["record"], [known.reportOf()]]);
  const unknown = new Standby();
  await unknown.observe(rejecting);
  await unknown.answer();
  assert.deepEqual(unknown.reports, [[unknown.token, { kind: "unable", why: rejecting.why }]]);
  assert.equal(unknown.pledger.pledgedFor, null);
});

test("no position is reported if the pledge cannot be recorded", async () => {
  const node = new Standby();
  node.during.record = failWith(new Error("I/O error"));
  await assert.rejects(node.answer(), /I\/O error/);
  assert.deepEqual(
    node.reports.map(([, { kind }]) => kind),
    ["unable"],
  );
});

test("a repeated report includes the WAL that was replayed since, but only on the same history", async () => {
  const node = new Standby();
  await node.answer();
  for (const change of [
    { replayLsn: "0/300" },
    { replayLsn: "0/280" },
    { replayLsn: "0/400", timeline: 3 },
    { replayLsn: "0/400", timeline: 2, markerToken: null },
  ]) {
    await node.observe(change);
    node.pledger.repeatReport();
    assert.deepEqual(node.reports.at(-1), node.reportOf({ lsn: "0/300" }));
  }
});

test("a standby with damaged WAL reports how far it had received", async () => {
  const node = new Standby();
  node.damage = { damagedUpTo: "0/900" };
  await node.answer();
  const [, report] = node.reports.at(-1) ?? [];
  assert.deepEqual(report?.kind === "position" && [report.lsn, report.damagedUpTo], ["0/200", "0/900"]);
});

test("a report is unverified until the server has received what its primary had when it connected", async () => {
  const isUnverifiedAfter = async (...changes: ReadonlyArray<Partial<ServerObservation>>) => {
    const node = new Standby();
    for (const change of changes) await node.observe(change);
    await node.answer();
    const [, report] = node.reports[0] ?? [];
    return report?.kind === "position" && report.isUnverified === true;
  };
  const streaming = (receiveLsn: string, latestEndLsn: string) => ({
    receiveLsn,
    receiver: { status: "streaming", latestEndLsn },
  });
  const [behind, past] = [streaming("0/200", "0/300"), streaming("0/300", "0/900")];
  assert.equal(await isUnverifiedAfter(behind), true);
  assert.equal(await isUnverifiedAfter(behind, past), false);
  assert.equal(await isUnverifiedAfter(behind, past, { receiver: null, postmasterStartTime: "later" }), true);
  assert.equal(await isUnverifiedAfter({ ...streaming("0/300", "0/300"), markerToken: null }), true);
});
