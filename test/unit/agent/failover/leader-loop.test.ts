import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { RaftDriver } from "../../../../src/agent/consensus/raft-driver.js";
import { LeaderLoop } from "../../../../src/agent/failover/leader-loop.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { Command, Outcome } from "../../../../src/control/state/entries.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { NodeId, ReadState, Status } from "../../../../src/raft/types.js";
import {
  beginSet,
  type Cluster,
  gossip,
  newCluster,
  position,
  settleSet,
  steadyCluster,
} from "../../control/fixtures.js";
import { pause } from "../../control/leader-fixtures.js";
import { LogLines, nodeContext, settle, votersOf } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

/** Long, so that no wait of the loop ends by itself during a test. */
const leaseMs = 60_000;

class FakeDriver {
  state: ControlState;
  role: Status["role"] = "leader";
  term = 5;
  electedAtMs = performance.now();
  readonly proposed: Command[] = [];
  readonly transfers: NodeId[] = [];
  confChanges = 0;
  rounds = 0;
  quorumContactMs = 0;
  answer: (command: Command) => Promise<Outcome> = async () => ({ ok: true });

  constructor(readonly cluster: Cluster) {
    this.state = cluster.state;
  }

  status(): Status {
    const ids = this.state.members.map(({ id }) => id);
    return {
      id: 1,
      role: this.role,
      term: this.term,
      leader: this.role === "leader" ? 1 : 2,
      commit: 50,
      applied: 50,
      firstIndex: 1,
      lastIndex: 50,
      lastTerm: this.term,
      config: votersOf(...ids),
      progress: ids.map((id) => ({ id, match: 50, next: 51, state: "replicate", paused: false, recentActive: true })),
      termCommitted: true,
      electedAtMs: this.electedAtMs,
      electionElapsedMs: 0,
      quorumContactMs: this.quorumContactMs,
    } as unknown as Status;
  }

  propose(command: Command): Promise<Outcome> {
    this.proposed.push(command);
    return this.answer(command);
  }

  proposeConfChange(): Promise<Outcome> {
    this.confChanges += 1;
    return Promise.resolve({ ok: false, code: "busy", message: "the learner is behind" });
  }

  transferLeadership(to: NodeId): void {
    this.transfers.push(to);
  }

  readIndex() {
    this.rounds += 1;
    return { term: this.term, sequence: this.rounds };
  }
}

interface Answer {
  readonly to: NodeId;
  /** A confirmation returns the stamp, and a refusal the token. */
  readonly stampNs?: string;
  readonly token?: Token;
  readonly refusal: string | null;
}

type Heard = Map<NodeId, { receivedAtMs: number; gossip: Gossip }>;

function loopWith(
  driver: FakeDriver,
  clock = nodeContext.clock,
): { loop: LeaderLoop; answers: Answer[]; log: LogLines; heard: Heard } {
  const answers: Answer[] = [];
  const log = new LogLines();
  const heard: Heard = new Map();
  for (const { id } of driver.state.members) heard.set(id, { receivedAtMs: clock.now(), gossip: gossip(id) });
  const loop = new LeaderLoop({
    ...nodeContext,
    selfId: 1,
    selfName: "a",
    clock,
    driver: driver as unknown as RaftDriver,
    log: log.logger,
    gossip: heard,
    outbox: {
      send: (to, message) =>
        answers.push(
          message.kind === "renewed"
            ? { to, stampNs: message.stampNs, refusal: null }
            : { to, token: message.token, refusal: message.why },
        ),
    },
    network: { refusesConnections: async () => false },
    latency: { longestMs: 0 },
  });
  return { loop, answers, log, heard };
}

function steady(): { driver: FakeDriver; token: Token } {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  const token = cluster.failover(2, null, 2, "0/100");
  return { driver: new FakeDriver(cluster), token };
}

function confirmed(driver: FakeDriver): ReadState {
  return { token: { term: driver.term, sequence: driver.rounds }, index: 50 };
}

test("a renewal is refused while a failover is proposed, and accepted again if the proposal fails", async () => {
  const { driver, token } = steady();
  let refuse = (_outcome: Outcome): void => undefined;
  driver.answer = () =>
    new Promise((resolve) => {
      refuse = resolve;
    });
  driver.electedAtMs = 0;
  const { loop, answers } = loopWith(driver, { ...nodeContext.clock, now: () => driver.quorumContactMs });
  for (; driver.quorumContactMs < 2 * leaseMs; driver.quorumContactMs += 1000) loop.evaluate();
  assert.equal(driver.proposed[0]?.type, "begin");
  loop.renewal(2, token, "1");
  assert.deepEqual([driver.rounds, answers[0]?.refusal], [0, "a failover has been proposed"]);
  refuse({ ok: false, code: "transferring", message: "refused" });
  await settle();
  loop.renewal(2, token, "2");
  assert.equal(driver.rounds, 1);
});

test("a refused proposal is not retried in a tight loop, which would fill the Raft log", async () => {
  const driver = new FakeDriver(newCluster(["a", "b", "c"], leaseMs));
  driver.answer = async () => ({ ok: false, code: "no-data-node", message: "refused" });
  const { loop } = loopWith(driver);
  loop.evaluate();
  await settle();
  for (let tick = 0; tick < 20; tick += 1) loop.evaluate();
  await settle();
  assert.deepEqual(
    driver.proposed.map(({ type }) => type),
    ["begin"],
  );
});

test("a configuration change that Raft refuses is not retried in a tight loop", async () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "settings", leaseMs });
  const driver = new FakeDriver(cluster);
  const status = driver.status.bind(driver);
  driver.status = () => ({ ...status(), config: { ...votersOf(), voters: [1, 2] } }) as unknown as Status;
  const { loop } = loopWith(driver);
  loop.evaluate();
  await settle();
  for (let tick = 0; tick < 20; tick += 1) loop.evaluate();
  await settle();
  assert.equal(driver.confChanges, 1);
});

test("after a refusal a decision that has changed is proposed at once", async () => {
  const driver = new FakeDriver(newCluster(["a", "b", "c"], leaseMs));
  driver.answer = async () => ({ ok: false, code: "stale-token", message: "refused" });
  const { loop } = loopWith(driver);
  loop.evaluate();
  await settle();
  driver.cluster.begin({ reason: "bootstrap" });
  driver.state = driver.cluster.state;
  for (const id of [1, 2, 3]) {
    const report = { kind: "position", token: null, lsn: "0/100", timeline: 1 } as const;
    const rest = { followedSinceStart: false, lastPrimaryLsn: null, wasHolder: false };
    loop.report(id, driver.state.current as Token, { ...report, ...rest });
  }
  await settle();
  assert.deepEqual(
    driver.proposed.map(({ type }) => type),
    ["begin", "promote", "grant"],
  );
});

test("a re-elected leader does not wait for proposals from its earlier term", async () => {
  const driver = new FakeDriver(newCluster(["a", "b", "c"], leaseMs));
  driver.answer = () => new Promise(() => undefined);
  const { loop } = loopWith(driver);
  loop.evaluate();
  loop.evaluate();
  assert.equal(driver.proposed.length, 1, "one proposal at a time");
  driver.role = "follower";
  driver.term = 6;
  loop.evaluate();
  driver.role = "leader";
  driver.term = 7;
  loop.evaluate();
  assert.equal(driver.proposed.length, 2);
});

test("the leader still makes proposals while a leadership transfer keeps failing", (t) => {
  const { driver, token } = steady();
  const { loop } = loopWith(driver);
  loop.evaluate();
  const openedMs = performance.now();
  t.mock.method(performance, "now", () => openedMs + leaseMs / 4 + 1);
  loop.renewal(2, token, "1");
  for (let tick = 0; tick < 20; tick += 1) loop.evaluate();
  assert.deepEqual(driver.transfers, [2]);
  assert.equal(loop.waitingFor, "", "it would raise the alert of commits that hang");
});

test("blocked commits are reported even while the primary keeps losing the leadership", (t) => {
  const cluster = newCluster(["a", "b", "c"], leaseMs);
  const token = cluster.failover(2, null, 2, "0/100");
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  beginSet(cluster, [1, 2, 3], 1);
  settleSet(cluster);
  const driver = new FakeDriver(cluster);
  const { loop } = loopWith(driver);
  let nowMs = performance.now();
  t.mock.method(performance, "now", () => nowMs);
  for (let tick = 0; tick < 6; tick += 1) {
    loop.renewal(2, token, "1");
    loop.evaluate();
    nowMs += leaseMs / 4;
  }
  assert.notEqual(driver.transfers.length, 0);
  assert.match(loop.waitingFor, /^commits wait for 1 of a, c /);
  assert.equal(loop.commitsWait, true);
});

test("leadership is offered less and less often to a primary that does not keep it", (t) => {
  const { driver, token } = steady();
  const { loop } = loopWith(driver);
  const beganMs = performance.now();
  let nowMs = beganMs;
  t.mock.method(performance, "now", () => nowMs);
  const offeredAfter: number[] = [];
  for (; nowMs < beganMs + 160 * leaseMs; nowMs += leaseMs / 4) {
    driver.electedAtMs = nowMs;
    loop.renewal(2, token, "1");
    loop.evaluate();
    if (driver.transfers.length === offeredAfter.length) continue;
    offeredAfter.push((nowMs - beganMs) / leaseMs);
    // It took over, and this node leads again.
    driver.role = "follower";
    loop.evaluate();
    driver.role = "leader";
    driver.term += 2;
  }
  const pauses = offeredAfter.slice(1).map((at, i) => Math.round(at - (offeredAfter[i] ?? 0)));
  assert.deepEqual(pauses, [1, 4, 16, 64, 64]);
});

test("a renewal is answered only by a round that was started after it came in", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  driver.rounds = 7;
  loop.renewal(2, token, "1");
  assert.equal(driver.rounds, 8, "a round of its own");
  loop.roundConfirmed({ token: { term: driver.term, sequence: 7 }, index: 50 });
  assert.deepEqual(answers, [], "an earlier round proves nothing");
  loop.roundConfirmed(confirmed(driver));
  assert.deepEqual(answers, [{ to: 2, stampNs: "1", refusal: null }]);
});

test("a heartbeat round that ends after a failover has begun confirms no renewal", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(2, token, "1");
  driver.cluster.begin();
  driver.state = driver.cluster.state;
  loop.roundConfirmed(confirmed(driver));
  assert.equal(answers.length, 0);
  loop.renewal(2, token, "2");
  assert.match(String(answers.at(0)?.refusal), /is being replaced/);
});

test("a heartbeat round that ends after the holder's release was applied confirms no renewal", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(2, token, "1");
  driver.cluster.apply({ type: "release", token, shutdownLsn: null, text: "t" });
  driver.state = driver.cluster.state;
  loop.roundConfirmed(confirmed(driver));
  assert.deepEqual(answers, []);
});

test("a deposed leader refuses renewals, and heartbeat rounds of its old term confirm none", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(2, token, "1");
  driver.role = "follower";
  loop.renewal(2, token, "2");
  assert.deepEqual(answers, [{ to: 2, token, refusal: "this node is not the Raft leader" }]);
  loop.roundConfirmed(confirmed(driver));
  assert.equal(answers.length, 1);
});

test("a renewal from a node other than the holder is rejected for any token", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(3, token, "1");
  loop.renewal(2, { term: 1, index: 1 }, "2");
  assert.equal(driver.rounds, 0);
  assert.deepEqual(
    answers.map(({ refusal }) => refusal === null),
    [false, false],
  );
});

/** Steps down, runs `meanwhile` as a follower, and is elected again three leases later. */
function leadAgain(t: TestContext, driver: FakeDriver, loop: LeaderLoop, meanwhile = () => {}): void {
  loop.evaluate();
  driver.role = "follower";
  loop.evaluate();
  meanwhile();
  const laterMs = performance.now() + 3 * leaseMs;
  t.mock.method(performance, "now", () => laterMs);
  Object.assign(driver, { role: "leader", term: driver.term + 2, electedAtMs: laterMs, state: driver.cluster.state });
  loop.evaluate();
}

test("a re-elected leader does not reuse the switchover timer of its earlier term", (t) => {
  const { driver, token: from } = steady();
  const { cluster } = driver;
  cluster.apply({ type: "handover", from, target: null });
  driver.state = cluster.state;
  leadAgain(t, driver, loopWith(driver).loop, () => {
    cluster.apply({ type: "cancelHandover", from, text: "t" });
    cluster.apply({ type: "handover", from, target: null });
  });
  assert.deepEqual(driver.proposed, []);
});

test("a re-elected leader does not count a standby's absence during its earlier term", (t) => {
  const { driver } = steady();
  const { cluster } = driver;
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  beginSet(cluster, [1, 2, 3], 1);
  settleSet(cluster);
  driver.state = cluster.state;
  const { loop } = loopWith(driver);
  leadAgain(t, driver, loop);
  assert.equal(loop.waitingFor, "");
});

test("a wait with a countdown is logged once", (t) => {
  const { driver, token } = steady();
  driver.cluster.begin();
  driver.cluster.promote(3, token);
  driver.state = driver.cluster.state;
  const { loop, log } = loopWith(driver);
  const info = t.mock.method(log.logger, "info");
  let nowMs = performance.now();
  t.mock.method(performance, "now", () => nowMs);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (let tick = 0; tick < 5; tick++, nowMs += 100) loop.evaluate();
  assert.equal(info.mock.calls.filter((call) => /may accept writes for another/.test(call.arguments[0])).length, 1);
});

/** A driver whose proposals stay in the log until the test commits or rejects them. */
class ManualDriver extends FakeDriver {
  override electedAtMs = 0;
  readonly pending: Array<{ term: number; command: Command; resolve: (outcome: Outcome) => void }> = [];
  statusChange: Partial<Status> = {};

  override answer = (command: Command) =>
    new Promise<Outcome>((resolve) => this.pending.push({ term: this.term, command, resolve }));

  override status(): Status {
    const { index } = this.cluster;
    const lastIndex = index + this.pending.length;
    return { ...super.status(), commit: index, applied: index, lastIndex, ...this.statusChange };
  }

  /** Applies the oldest pending proposal. */
  commit(): void {
    const first = this.pending.shift();
    assert.ok(first);
    this.cluster.term = first.term;
    first.resolve(this.cluster.apply(first.command));
    this.state = this.cluster.state;
  }

  /** Fails the oldest pending proposal. */
  reject(code: string): void {
    const first = this.pending.shift();
    assert.ok(first);
    first.resolve({ ok: false, code, message: "refused" });
  }
}

/** Node 1 was elected at time 0 of a stepped clock. The lease lasts 1000 ms. */
function leaderOf(cluster: Cluster) {
  const clock = new SteppedClock();
  const driver = new ManualDriver(cluster);
  const parts = loopWith(driver, clock);
  const pending = () => driver.pending.map(({ command }) => command.type);

  /** Ticks once after `ms`, just after the holder has asked for a renewal. Returns the pending proposals. */
  async function tickAfter(ms: number) {
    driver.state = cluster.state;
    await clock.advance(ms);
    const { lastGranted } = cluster.state;
    if (lastGranted !== null) parts.loop.renewal(lastGranted.holder, lastGranted.token, "1");
    parts.loop.evaluate();
    return pending();
  }

  /** Rejects the pending proposal, and returns the time until the next one. */
  async function retryDelayAfter(code: string): Promise<number> {
    const rejectedAtMs = clock.nowMs;
    driver.reject(code);
    await tickAfter(0);
    while (pending().length === 0 && clock.nowMs - rejectedAtMs < 2000) await tickAfter(50);
    return clock.nowMs - rejectedAtMs;
  }

  function promoted(): NodeId | undefined {
    const command = driver.pending[0]?.command;
    return command?.type === "promote" ? command.node : undefined;
  }

  return { ...parts, clock, driver, pending, tickAfter, retryDelayAfter, promoted };
}

/** Node b has been chosen to replace a, whose lease may still be running. */
function awaitingGrant() {
  const cluster = steadyCluster();
  cluster.begin();
  cluster.promote(2, cluster.first);
  return cluster;
}

/** W for a lease of 1000 ms. */
const waitOutMs = 1021;

test("only a leader that has committed an entry of its term and applied its log makes proposals", async () => {
  const { index } = newCluster();
  const cases: Array<[Partial<Status>, string[]]> = [
    [{}, ["begin"]],
    [{ role: "follower" }, []],
    [{ termCommitted: false }, []],
    [{ applied: index - 1 }, []],
  ];
  for (const [change, expected] of cases) {
    const { driver, tickAfter } = leaderOf(newCluster());
    driver.statusChange = change;
    assert.deepEqual(await tickAfter(0), expected, JSON.stringify(change));
  }
});

test("the grant is proposed as soon as the old lease has ended, without waiting for a tick", async () => {
  const { clock, pending, tickAfter } = leaderOf(awaitingGrant());
  await tickAfter(0);
  await clock.advance(waitOutMs);
  assert.deepEqual(pending(), []);
  await clock.advance(1);
  assert.deepEqual(pending(), ["grant"]);
});

test("a re-elected leader waits out the lease again, whether or not a tick saw it campaign", async () => {
  for (const isSeen of [true, false]) {
    const { driver, clock, tickAfter } = leaderOf(awaitingGrant());
    await tickAfter(1000);
    Object.assign(driver, { role: "candidate", term: driver.term + 2 });
    if (isSeen) await tickAfter(0);
    Object.assign(driver, { role: "leader", electedAtMs: clock.nowMs });
    assert.deepEqual(await tickAfter(waitOutMs), []);
    assert.deepEqual(await tickAfter(1), ["grant"]);
  }
});

test("a deposed leader stops reporting its wait, and each change of role is logged once", async () => {
  const { driver, loop, log, tickAfter } = leaderOf(awaitingGrant());
  await tickAfter(0);
  await tickAfter(50);
  assert.match(loop.waitingFor, /^b will be promoted as soon as it is safe/);
  assert.equal(loop.commitsWait, false);
  Object.assign(driver, { role: "follower", term: 6 });
  await tickAfter(50);
  await tickAfter(50);
  assert.equal(loop.waitingFor, "");
  assert.deepEqual(
    log.lines.filter((line) => line.includes("Raft leader")),
    ["info: this node is the Raft leader of term 5", "info: this node is no longer the Raft leader (term 6)"],
  );
});

test("a late report for an earlier token does not count", async () => {
  const cluster = awaitingGrant();
  const earlier = cluster.state.current as Token;
  const token = cluster.begin();
  const { loop, tickAfter, promoted } = leaderOf(cluster);
  loop.report(2, token, position({ token: cluster.first, lsn: "0/200" }));
  loop.report(3, earlier, position({ token: cluster.first, lsn: "0/100" }));
  assert.deepEqual(await tickAfter(500), []);
  loop.report(3, token, position({ token: cluster.first, lsn: "0/300" }));
  assert.equal(promoted(), 3);
});

test("the reports of one election are not used in the next", async () => {
  const cluster = steadyCluster();
  const token = cluster.begin();
  const { driver, loop, tickAfter } = leaderOf(cluster);
  for (const id of [2, 3]) loop.report(id, token, position({ token: cluster.first }));
  assert.deepEqual(await tickAfter(200), ["promote"]);
  driver.commit();
  await tickAfter(0);
  cluster.begin();
  assert.deepEqual(await tickAfter(200), []);
});

test("a new leader keeps the reports for a token that it has not applied yet", async () => {
  const cluster = steadyCluster();
  cluster.begin();
  const { driver, loop, tickAfter, promoted } = leaderOf(cluster);
  cluster.promote(2, cluster.first);
  const between = cluster.state;
  const token = cluster.begin();
  driver.statusChange = { termCommitted: false };
  loop.evaluate();
  loop.report(2, token, position({ token: cluster.first, lsn: "0/200" }));
  loop.report(3, token, position({ token: cluster.first, lsn: "0/300" }));
  driver.state = between;
  loop.evaluate();
  driver.statusChange = {};
  await tickAfter(200);
  assert.equal(promoted(), 3);
});

/** Node a's server has stopped, and its release is in the log but not committed. */
function releasing(cluster: ReturnType<typeof steadyCluster>) {
  const leader = leaderOf(cluster);
  const command = { type: "release", token: cluster.first, shutdownLsn: null, text: "t" } as const;
  leader.heard.set(1, { receivedAtMs: 0, gossip: gossip(1, { role: "stopped", state: "stopped" }) });
  void leader.driver.propose({ ...command, atMs: 0, by: "a" });
  return leader;
}

test("a release starts one failover, once it is committed", async () => {
  const { driver, tickAfter } = releasing(steadyCluster());
  assert.deepEqual(await tickAfter(0), ["release"]);
  driver.commit();
  assert.deepEqual(await tickAfter(0), ["begin"]);
  assert.deepEqual(await tickAfter(0), ["begin"]);
});

test("a release starts no failover while automatic failover is paused", async () => {
  const cluster = steadyCluster();
  pause(cluster);
  const { driver, tickAfter } = releasing(cluster);
  driver.commit();
  assert.deepEqual(await tickAfter(0), []);
});

test("a release lets the chosen node have its grant early only once it is committed", async () => {
  const { driver, tickAfter } = releasing(awaitingGrant());
  assert.deepEqual(await tickAfter(0), ["release"]);
  driver.commit();
  assert.deepEqual(await tickAfter(0), ["grant"]);
});

test("a grant that was proposed with its promotion is not proposed again", async () => {
  const cluster = newCluster();
  const token = cluster.begin({ reason: "bootstrap" });
  const { driver, loop, tickAfter } = leaderOf(cluster);
  for (const id of [1, 2, 3]) loop.report(id, token, position());
  assert.deepEqual(await tickAfter(0), ["promote", "grant"]);
  driver.commit();
  assert.deepEqual(await tickAfter(0), ["grant"]);
});

test("a switchover is canceled 10 s after its request or after the primary last reported progress", async () => {
  for (const reportsProgress of [false, true]) {
    const cluster = steadyCluster();
    const { clock, heard, tickAfter } = leaderOf(cluster);
    await tickAfter(0);
    await tickAfter(5000);
    cluster.apply({ type: "handover", from: cluster.first, target: null });
    await tickAfter(0);
    if (reportsProgress) {
      await tickAfter(9000);
      const lease = { token: cluster.first, remainingMs: 900 };
      const switchover = { text: "writing a checkpoint", draining: false };
      heard.set(1, { receivedAtMs: clock.nowMs, gossip: gossip(1, { role: "primary", lease, switchover }) });
      await tickAfter(0);
    }
    assert.deepEqual(await tickAfter(10_000), []);
    assert.deepEqual(await tickAfter(1), ["cancelHandover"]);
  }
});

test("the time allowed for opening doubles after each timeout, until a primary opens", async () => {
  const cluster = steadyCluster();
  const { driver, clock, heard, tickAfter: tickInSilence } = leaderOf(cluster);
  // A leader that heard no gossip would pass the leadership on instead.
  const tickAfter = (ms: number) => {
    for (const id of heard.keys()) heard.set(id, { receivedAtMs: clock.nowMs + ms, gossip: gossip(id) });
    return tickInSilence(ms);
  };
  const grantToB = async () => {
    await tickAfter(0);
    cluster.promote(2, cluster.first);
    cluster.grant();
    await tickAfter(0);
  };
  const timesOutAfter = async (ms: number) => {
    await grantToB();
    assert.deepEqual(await tickAfter(ms), [], `after ${ms} ms`);
    assert.deepEqual(await tickAfter(1), ["begin"], `after ${ms + 1} ms`);
    driver.commit();
  };
  cluster.begin();
  for (const ms of [10_000, 20_000, 40_000]) await timesOutAfter(ms);
  await grantToB();
  cluster.opened(3, "0/200");
  await tickAfter(0);
  cluster.begin();
  await timesOutAfter(10_000);
});

test("a leadership transfer to one primary does not delay the transfer to its successor", async () => {
  const cluster = steadyCluster();
  const { driver, tickAfter } = leaderOf(cluster);
  for (const id of [2, 3]) {
    cluster.failover(id, cluster.state.current, id + 1, "0/200");
    await tickAfter(0);
    await tickAfter(250);
  }
  assert.deepEqual(driver.transfers, [2, 3]);
});

test("the interval between leadership transfers is reset after one has lasted", async () => {
  const cluster = newCluster();
  cluster.failover(2, null, 2, "0/100");
  const { driver, clock, tickAfter } = leaderOf(cluster);
  for (const ms of [0, 250, 1000, 1000]) await tickAfter(ms);
  assert.equal(driver.transfers.length, 2, "the interval has grown");
  driver.role = "follower";
  await tickAfter(60_000);
  Object.assign(driver, { role: "leader", term: driver.term + 2, electedAtMs: clock.nowMs });
  for (const ms of [0, 250, 1000]) await tickAfter(ms);
  assert.equal(driver.transfers.length, 4);
});

test("the failure of a proposal from an earlier term does not end the wait for the current one", async () => {
  const { driver, tickAfter } = leaderOf(newCluster());
  await tickAfter(0);
  driver.term += 2;
  assert.deepEqual(await tickAfter(0), ["begin", "begin"]);
  driver.reject("lost");
  assert.deepEqual(await tickAfter(1000), ["begin"]);
});

test("a rejected proposal is retried after a twentieth of the lease, doubling up to a whole lease", async () => {
  const { tickAfter, retryDelayAfter } = leaderOf(newCluster());
  await tickAfter(0);
  for (const ms of [50, 100, 200, 400, 800, 1000, 1000]) assert.equal(await retryDelayAfter("lost"), ms);
});

test("a proposal does not inherit the backoff of another", async () => {
  const cluster = newCluster();
  const { tickAfter, retryDelayAfter } = leaderOf(cluster);
  await tickAfter(0);
  await retryDelayAfter("lost");
  cluster.begin({ reason: "bootstrap" });
  cluster.promote(1, null);
  assert.equal(await retryDelayAfter("stale-token"), 0, "the grant follows the rejected begin");
  assert.equal(await retryDelayAfter("lost"), 50);
});

test("a leadership transfer delays every proposal, but only by the shortest backoff", async () => {
  const cluster = newCluster();
  const { pending, tickAfter, retryDelayAfter } = leaderOf(cluster);
  await tickAfter(0);
  await retryDelayAfter("lost");
  assert.equal(await retryDelayAfter("transferring"), 50);
  cluster.begin({ reason: "bootstrap" });
  cluster.promote(1, null);
  assert.equal(await retryDelayAfter("transferring"), 50);
  assert.deepEqual(pending(), ["grant"]);
});

test("only rejected proposals are logged, by their text or else their type", async () => {
  const cluster = newCluster();
  const { driver, log, tickAfter, retryDelayAfter } = leaderOf(cluster);
  await tickAfter(0);
  await retryDelayAfter("lost");
  driver.commit();
  cluster.promote(1, null);
  await tickAfter(0);
  await retryDelayAfter("lost");
  assert.match(log.lines.slice(1).join("\n"), /^info: Choosing the first primary.*refused\ninfo: grant: refused$/);
});

test("a new leader's wait for its own log is reported but not logged", async () => {
  const { driver, loop, log, tickAfter } = leaderOf(steadyCluster());
  driver.statusChange = { termCommitted: false };
  await tickAfter(0);
  assert.match(loop.waitingFor, /apply its log/);
  assert.equal(log.has(loop.waitingFor), false);
});

test("a wait that ends and recurs is logged again", async () => {
  const cluster = steadyCluster();
  pause(cluster);
  const { clock, loop, log, tickAfter } = leaderOf(cluster);
  for (let episode = 0; episode < 2; episode += 1) {
    await tickAfter(0);
    await clock.advance(1100);
    loop.evaluate();
  }
  const line = "info: a is not responding as the primary; waiting for it: automatic failover is paused";
  assert.deepEqual(log.lines.slice(1), [line, line]);
});
