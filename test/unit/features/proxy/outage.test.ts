import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import {
  blindPatienceMs,
  Outage,
  type Outlook,
  outlookOf,
  patienceMs,
  standstillMs,
} from "../../../../src/features/proxy/state/outage.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";

const now = 100_000;
type Message = readonly [id: number, agoMs: number, change?: Partial<Gossip>];
const standbys: Message[] = [
  [2, 0],
  [3, 0],
];

function outlook(state: ControlState, ...messages: Message[]): Outlook {
  const all = new Map<number, Heard>();
  for (const [id, agoMs, change] of messages) all.set(id, hear(gossip(id, change), id, all, now - agoMs));
  return outlookOf({ state, gossip: all, now });
}

test("a silent primary counts as progress only until its failover is due, and only if one can follow", () => {
  const { state, first } = steadyCluster();
  const open = { role: "primary", lease: { token: first, remainingMs: 500 }, failoverDelayMs: 30_000 } as const;
  assert.equal(outlook(state, [1, 0, open], ...standbys), "serving");
  assert.equal(outlook(state, [1, 25_000, open], ...standbys), "progress");
  assert.equal(outlook(state, [1, 35_000, open], ...standbys), "stalled");
  assert.equal(outlook({ ...state, paused: true }, [1, 25_000, open], ...standbys), "paused");
  assert.equal(outlook({ ...state, standby: {} as never }, [1, 0], ...standbys), "standby");
  assert.equal(outlook(state, [1, 25_000, open], [2, 0]), "no-majority");
  assert.equal(outlook(state, [1, 0, { ...open, lease: null }], [2, 5000], [3, 5000]), "no-majority");
  assert.equal(outlook(state, [1, 0, { ...open, lease: null }], ...standbys), "stalled");
});

test("a switchover, a slow shutdown and a restart within its stated time are progress", () => {
  const { state, first } = steadyCluster();
  const handover = { from: first, target: 2, atIndex: 1 };
  assert.equal(outlook({ ...state, handover }, [1, 0], ...standbys), "progress");
  assert.equal(outlook({ ...state, handover }, [1, 20_000], ...standbys), "stalled");
  assert.equal(outlook(state, [1, 0, { state: "stopping" }], ...standbys), "progress");
  assert.equal(outlook(state, [1, 50_000, { restartWaitMs: 60_000 }], [2, 0]), "progress");
  assert.equal(outlook(state, [1, 70_000, { restartWaitMs: 60_000 }], ...standbys), "stalled");
});

test("an election makes progress while a standby replays WAL that it has not replayed before", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const replayed = (agoMs: number, replayLsn: string): Message => [2, agoMs, { token: cluster.first, replayLsn }];
  const after = (...messages: Message[]) => outlook(cluster.state, [3, 0], ...messages);
  assert.equal(after(replayed(2000, "0/200"), replayed(0, "0/300")), "progress");
  assert.equal(after(replayed(9000, "0/200"), replayed(8000, "0/300"), replayed(0, "0/300")), "stalled");
  assert.equal(after(replayed(9000, "0/400"), replayed(2000, "0/200"), replayed(0, "0/300")), "stalled");
});

test("a promotion makes progress while it waits for a lease or a hook, or advances, but not while it needs a repair", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  assert.equal(outlook(cluster.state, ...standbys), "progress");
  cluster.grant();
  const granted = (change: Partial<Gossip>) => outlook(cluster.state, [2, 0, change], [3, 0]);
  const promotionWait = { token, reason: "" };
  assert.equal(granted({}), "stalled");
  assert.equal(granted({ promotionWait }), "progress");
  assert.equal(granted({ promotionWait, writeLsn: "0/300" }), "stalled");
  assert.equal(granted({ promotionWait: { ...promotionWait, isAdvancing: true }, writeLsn: "0/300" }), "progress");
});

/** When the first client is refused in an outage that begins at 0, and why. */
function firstRefusal(heardAt: (nowMs: number) => Array<Outlook | undefined>): [number, string] | null {
  const outage = new Outage();
  outage.served(0);
  for (let nowMs = 0; nowMs < 600_000; nowMs += 1000) {
    const refusal = outage.refusal(heardAt(nowMs), nowMs);
    if (refusal !== null) return [nowMs, refusal];
  }
  return null;
}

test("without progress, clients are refused after more than 10 s and within 20 s, with the best informed reason", () => {
  const cases: Array<[Array<Outlook | undefined>, RegExp]> = [
    [["no-majority"], /majority/],
    [["no-majority", "paused"], /failover is paused/],
    [["stalled", undefined], /no node is ready/],
    [["serving"], /cannot reach the primary/],
    [[], /cannot reach any node/],
  ];
  for (const [heard, expected] of cases) {
    const [atMs, reason] = firstRefusal(() => heard) ?? assert.fail();
    assert(atMs > 10_000 && atMs < 20_000);
    assert.match(reason, expected);
  }
});

test("clients wait for as long as any agent sees progress, and for a while after it", () => {
  assert.equal(
    firstRefusal(() => ["no-majority", "progress"]),
    null,
  );
  assert.equal(
    firstRefusal((nowMs) => [nowMs % 10_000 === 0 ? "progress" : "stalled"]),
    null,
  );
  assert.equal(firstRefusal((nowMs) => [nowMs <= 90_000 ? "progress" : "stalled"])?.[0], 90_000 + standstillMs);
});

test("clients wait longer for agents of 0.9.0, which cannot tell of progress", () => {
  assert.deepEqual(
    firstRefusal(() => [undefined]),
    [blindPatienceMs, "the cluster has no primary"],
  );
});

test("a controller that was frozen does not refuse before the agents could answer", () => {
  const outage = new Outage();
  outage.served(0);
  assert.equal(outage.refusal([], 10 * patienceMs), null);
  assert.notEqual(outage.refusal([], 11 * patienceMs), null);
});
