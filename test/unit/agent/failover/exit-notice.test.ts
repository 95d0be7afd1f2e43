import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { ExitNotice } from "../../../../src/agent/failover/exit-notice.js";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { systemClock } from "../../../../src/agent/process/system-clock.js";
import { Cancellation } from "../../../../src/agent/runtime/cancellation.js";
import { answerPatienceMs } from "../../../../src/control/failover/tenure-end.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

/** Node 2 follows node 1, the primary. */
function standby() {
  const cluster = steadyCluster();
  const asked: Array<Lsn | null> = [];
  const answers: Array<ServerObservation | null> = [];
  let told = 0;
  const end = new ExitNotice({
    ...nodeContext,
    selfId: 2,
    state: () => cluster.state,
    reconciler: {
      cancellation: new Cancellation(),
      pledger: {
        settled: async (waitLsn) => {
          asked.push(waitLsn);
          return answers.shift() ?? null;
        },
      },
    },
    gossip: new Map(),
    clock: { ...systemClock, now: () => 0 },
    announce: () => {
      told += 1;
    },
  });
  return { cluster, end, asked, answers, told: () => told };
}

const settled = {} as ServerObservation;

test("a standby announces once that it has finished replay after its primary exits", async () => {
  const { cluster, end, asked, answers, told } = standby();
  answers.push(settled);
  const ended = gossip(1, { role: "stopped", endOf: cluster.first, writeLsn: "0/300" });
  await end.heard(1, ended);
  assert.deepEqual([end.token, asked, told()], [cluster.first, ["0/300"], 1]);
  await end.heard(1, ended);
  assert.equal(told(), 1);
});

test("a standby that does not finish replay stays silent and retries on the next notice", async () => {
  const { cluster, end, answers, told } = standby();
  const ended = gossip(1, { endOf: cluster.first });
  await end.heard(1, ended);
  assert.deepEqual([end.token, told()], [null, 0]);
  answers.push(settled);
  await end.heard(1, ended);
  assert.deepEqual([end.token, told()], [cluster.first, 1]);
});

test("an exit notice is accepted only from the primary", async () => {
  const { cluster, end, asked } = standby();
  await end.heard(3, gossip(3, { endOf: cluster.first }));
  await end.heard(1, gossip(1, { endOf: { term: 1, index: 1 } }));
  await end.heard(1, gossip(1));
  assert.deepEqual(asked, []);
});

/** A node whose replay of node 1's WAL never finishes. `waits` has a signal for each wait that has begun. */
function replaying(selfId: number) {
  const cluster = steadyCluster();
  const cancellation = new Cancellation();
  const waits: AbortSignal[] = [];
  const settled = (_waitLsn: Lsn | null, signal: AbortSignal) => new Promise<null>(() => waits.push(signal));
  const end = new ExitNotice({
    ...nodeContext,
    selfId,
    clock: new SteppedClock(),
    state: () => cluster.state,
    reconciler: { cancellation, pledger: { settled } },
  });
  return { cluster, cancellation, waits, hear: () => void end.heard(1, gossip(1, { endOf: cluster.first })) };
}

test("a primary does not answer its own exit notice", () => {
  const { waits, hear } = replaying(1);
  hear();
  assert.equal(waits.length, 0);
});

test("a repeated exit notice does not start a second wait for replay", () => {
  const { waits, hear } = replaying(2);
  hear();
  hear();
  assert.equal(waits.length, 1);
});

test("a standby waits for replay until the next primary has been granted its lease", () => {
  const { cluster, cancellation, waits, hear } = replaying(2);
  hear();
  cluster.begin();
  cluster.promote(3, cluster.first);
  cancellation.check();
  assert.equal(waits[0]?.aborted, false);
  cluster.grant();
  cancellation.check();
  assert.equal(waits[0]?.aborted, true);
});

test("a primary announces its final WAL position", () => {
  const { cluster, end, told } = standby();
  end.ended(cluster.first, "0/300");
  assert.deepEqual([end.token, end.lsn, told()], [cluster.first, "0/300", 1]);
});

test("the exit of a server whose promotion has not opened is not announced", () => {
  const { cluster, end, told } = standby();
  cluster.begin();
  const token = cluster.state.current;
  assert(token !== null);
  cluster.apply({ type: "promote", token, node: 2, parent: cluster.first, lsn: "0/300", text: "" });
  cluster.grant();
  end.ended(token, null);
  assert.deepEqual([end.token, told()], [null, 0]);
});

/** Node 1, whose server has ended, waits for the answers of 2 and 3. */
function endedPrimary({ target, dead }: { target?: number | null; dead?: number } = {}) {
  const { state, first } = steadyCluster();
  const handover = target === undefined ? null : ({ from: first, target } as ControlState["handover"]);
  let nowMs = 0;
  const peerStatus = new GossipTable(
    1,
    () => state.leaseMs,
    () => nowMs,
  );
  const follows = (id: number) => gossip(id, { role: "standby", token: first, replayLsn: "0/300" });
  if (dead !== undefined) peerStatus.note(dead, follows(dead));
  nowMs += state.leaseMs + 1;
  for (const id of [2, 3]) if (id !== dead) peerStatus.note(id, follows(id));
  const end = new ExitNotice({
    ...nodeContext,
    selfId: 1,
    state: () => ({ ...state, handover }),
    reconciler: {
      cancellation: new Cancellation(),
      pledger: { settled: () => assert.fail("a primary has nothing to replay") },
    },
    gossip: peerStatus.gossip,
    clock: { ...systemClock, now: () => nowMs },
    announce: () => {},
  });
  end.ended(first, null);
  const answered = end.answered();
  const goesOnAfter = async (id: number, endOf = first) => {
    const said = { ...follows(id), endOf };
    peerStatus.note(id, said);
    await end.heard(id, said);
    return Promise.race([answered.then(() => true), turn(false)]);
  };
  return { answered, goesOnAfter };
}

test("the release waits until each standby has answered for the current token", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout"] });
  const { goesOnAfter } = endedPrimary();
  assert.equal(await goesOnAfter(2), false);
  assert.equal(await goesOnAfter(3, { term: 0, index: 1 }), false);
  assert.equal(await goesOnAfter(3), true);
});

test("each new answer gives the others a little more time, and a repeated one does not", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout"] });
  const { goesOnAfter } = endedPrimary();
  mock.timers.tick(answerPatienceMs - 1);
  assert.equal(await goesOnAfter(2), false);
  mock.timers.tick(answerPatienceMs - 1);
  assert.equal(await goesOnAfter(2), false);
  mock.timers.tick(1);
  assert.equal(await goesOnAfter(2), true);
});

test("the release waits neither for dead nodes nor for nodes other than the switchover target", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout"] });
  assert.equal(await endedPrimary({ dead: 3 }).goesOnAfter(2), true);
  assert.equal(await endedPrimary({ target: 2 }).goesOnAfter(2), true);
  assert.equal(await endedPrimary({ target: 3 }).goesOnAfter(2), false);
});

test("a switchover without a target waits only for the preferred standby", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout"] });
  assert.equal(await endedPrimary({ target: null }).goesOnAfter(2), true);
  assert.equal(await endedPrimary({ target: null }).goesOnAfter(3), false);
  assert.equal(await endedPrimary({ target: null, dead: 2 }).goesOnAfter(3), true);
});

test("silent standbys do not block the release", () => endedPrimary().answered);
