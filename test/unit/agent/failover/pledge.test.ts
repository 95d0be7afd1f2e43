import assert from "node:assert/strict";
import { test } from "node:test";
import { Pledger } from "../../../../src/agent/failover/pledge.js";
import { Cancellation } from "../../../../src/agent/runtime/cancellation.js";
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
import { failWith, hang, ScriptedNode } from "./scripted-node.js";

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
  readonly #cancellation = new Cancellation();

  constructor(cluster: Cluster = steadyCluster(), selfId = 2, nodeState: Partial<NodeState> = {}) {
    const from = cluster.state.current;
    super(cluster, selfId, { ...(from && { pointedAt: formatToken(from) }), ...nodeState });
    this.from = from;
    this.token = cluster.begin();
    this.seen = { ...this.seen, markerToken: from };
    const cancellation = this.#cancellation;
    const isGranted = () => cluster.state.phase.kind === "granted" && cluster.state.phase.holder === selfId;
    this.pledger = new Pledger(
      {
        ...this.context,
        volumes: { whyNotPromotable: () => this.missingVolume },
        router: { sendToLeader: ({ token, report }) => void this.reports.push([token, report]) },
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
          followUnasked: () => this.step("clear upstream"),
          leftTimelineAt: () => null,
        },
      },
      {
        record: this.record,
        watch: this.watch,
        reconciler: { cancellation, unlessUrgent: (work) => cancellation.race(isGranted, work) },
      },
    );
  }

  async answer(change: Partial<Extract<NodeAction, { type: "pledge" }>> = {}): Promise<void> {
    if (this.watch.last === null) await this.observe();
    const action = { type: "pledge", token: this.token, waitLsn: null, mayMove: false, keepsDelay: false } as const;
    await this.clock.finish(this.pledger.answer({ ...action, text: "", ...change }));
  }

  settled(signal = new AbortController().signal): Promise<ServerObservation | null> {
    return this.clock.finish(this.pledger.settled(null, signal));
  }

  /** The leader chooses `node` and grants it the token. */
  choose(node: number): void {
    this.cluster.promote(node, this.from);
    this.cluster.grant();
    this.#cancellation.check();
  }

  reportOf(change: Parameters<typeof position>[0] = {}): [Token, Report] {
    return [this.token, position({ token: this.from, followedSinceStart: false, ...change })];
  }
}

const replaying = { replayLsn: "0/100", replayDone: false };
const streaming = { receiver: { status: "streaming", latestEndLsn: null } };
/** Replay advances with every poll, but stays below the receive position. */
const advancing = (poll: number) => ({ ...replaying, replayLsn: `0/${(0x100 + poll).toString(16).toUpperCase()}` });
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
  assert.equal(await node.settled(), null);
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

for (const [behavior, before, polls, isSettled] of [
  ["is awaited while it advances", advancing, 20, true],
  ["is awaited while the receiver is streaming", () => streaming, 20, true],
  ["is awaited through a short stall", () => replaying, 4, true],
  ["is not awaited through a long stall", () => replaying, 20, false],
  ["is not awaited through a long backlog", advancing, 100, false],
  ["is not awaited if the WAL ends inside a record", () => ({ ...replaying, replayDone: true }), 1, false],
  ["is not confirmed by a server that rejects connections", () => waitingForWal, 1, false],
] as const) {
  test(`after the primary's exit, replay ${behavior}`, async () => {
    const node = new Standby();
    node.atPoll = (poll) => (poll <= polls ? before(poll) : {});
    assert.equal((await node.settled())?.replayLsn, isSettled ? "0/200" : undefined);
  });
}

test("a node with an unfinished rejoin does not confirm that it has the exited primary's WAL", async () => {
  const cluster = steadyCluster();
  const node = new Standby(cluster, 2, { rejoin: formatToken(cluster.first) });
  await node.observe({ markerToken: null });
  assert.equal(await node.settled(), null);
});

test("the wait for replay ends when the server dies", async () => {
  const node = new Standby();
  node.atPoll = (poll) => (poll === 1 ? replaying : {});
  node.clock.after(1, () => node.watch.serverDied());
  assert.equal(await node.settled(), null);
});

test("the wait for replay ends when it is canceled", async () => {
  const node = new Standby();
  node.atPoll = (poll) => (poll === 1 ? replaying : {});
  assert.equal(await node.settled(AbortSignal.abort()), null);
});

test("after a release, a standby reports at once and leaves its receiver alone", async () => {
  const node = new Standby();
  assert.equal(node.pledger.reportedFor, null);
  await node.answer({ mayMove: true });
  assert.deepEqual([node.steps, node.reports, node.clock.nowMs], [["record"], [node.reportOf()], 0]);
  node.clock.nowMs += 70;
  assert.deepEqual(node.pledger.reportedFor, { token: node.token, agoMs: 70 });
  assert.equal(node.pledger.pledgedFor, null);
});

test("after a release, no position is reported if the pledge cannot be recorded", async () => {
  const node = new Standby();
  node.during.record = failWith(new Error("I/O error"));
  await assert.rejects(node.answer({ mayMove: true }), /I\/O error/);
  assert.deepEqual(node.reports, []);
});

test("a standby whose position the leader already has writes no pledge if it is chosen at once", async () => {
  const node = new Standby();
  await node.settled();
  node.clock.after(10, () => node.choose(2));
  await node.answer({ mayMove: true });
  assert.deepEqual([node.steps, node.reports, node.clock.nowMs], [[], [], 10]);
});

test("a standby that could not confirm the primary's exit reports without delay", async () => {
  const node = new Standby();
  node.atPoll = () => replaying;
  await node.settled(AbortSignal.abort());
  node.atPoll = () => ({});
  await node.answer({ mayMove: true });
  assert.deepEqual([node.reports, node.clock.nowMs], [[node.reportOf()], 0]);
});

test("once another node is chosen, a standby waits for neither replay nor its disk", async () => {
  const node = new Standby();
  node.atPoll = () => streaming;
  node.during.record = hang;
  node.clock.after(3, () => node.choose(3));
  await node.answer({ mayMove: true });
  assert.deepEqual([node.steps, node.reports], [["record"], []]);
  assert.ok(node.clock.nowMs < 10);
});

test("no position is reported for a token that a later failover has replaced", async () => {
  const node = new Standby();
  node.during.record = () => {
    node.choose(3);
    node.cluster.begin();
  };
  await node.answer({ mayMove: true });
  assert.deepEqual([node.steps, node.reports], [["record"], []]);
});

test("a standby with damaged WAL reports how far it had received", async () => {
  const node = new Standby();
  node.damage = { damagedUpTo: "0/900" };
  await node.answer();
  const [, report] = node.reports.at(-1) ?? [];
  assert.deepEqual(report?.kind === "position" && [report.lsn, report.damagedUpTo], ["0/200", "0/900"]);
});
