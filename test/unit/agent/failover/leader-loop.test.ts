import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { RaftDriver } from "../../../../src/agent/consensus/raft-driver.js";
import { LeaderLoop } from "../../../../src/agent/failover/leader-loop.js";
import type { Command, ControlState, Gossip, Outcome, Token } from "../../../../src/control/types.js";
import type { NodeId, ReadState, Status } from "../../../../src/raft/types.js";
import { beginSet, type Cluster, gossip, newCluster, settleSet, steadyCluster } from "../../control/fixtures.js";
import { LogLines, nodeContext, settle, votersOf } from "../fakes.js";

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

/** With a log in which proposals wait for their commit. */
class PendingDriver extends FakeDriver {
  override status(): Status {
    return { ...super.status(), lastIndex: 50 + this.proposed.length };
  }

  override answer = () => new Promise<Outcome>(() => undefined);

  proposedAt(index: number): { readonly term: number; readonly command: Command } | null {
    const command = this.proposed[index - 51];
    return command === undefined ? null : { term: this.term, command };
  }
}

interface Answer {
  readonly to: NodeId;
  readonly stampNs: string;
  readonly refusal: string | null;
}

type Heard = Map<NodeId, { receivedAtMs: number; gossip: Gossip }>;

function loopWith(driver: FakeDriver): { loop: LeaderLoop; answers: Answer[]; log: LogLines; heard: Heard } {
  const answers: Answer[] = [];
  const log = new LogLines();
  const heard: Heard = new Map();
  for (const { id } of driver.state.members) heard.set(id, { receivedAtMs: performance.now(), gossip: gossip(id) });
  const loop = new LeaderLoop({
    ...nodeContext,
    selfId: 1,
    selfName: "a",
    driver: driver as unknown as RaftDriver,
    log: log.logger,
    gossip: heard,
    router: { answerRenewal: (to, _token, stampNs, refusal) => answers.push({ to, stampNs, refusal }) },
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

test("a proposal that is refused is not repeated in a tight loop: each would be an entry in every log", async () => {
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

test("a configuration change that the core refuses is not repeated in a tight loop either", async () => {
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

test("a failing leadership transfer leaves room for proposals", (t) => {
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

test("a round that ends after the failover has begun confirms nothing", () => {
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

test("a round that ends after the holder's release was applied confirms nothing", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(2, token, "1");
  driver.cluster.apply({ type: "release", token, shutdownLsn: null, text: "t" });
  driver.state = driver.cluster.state;
  loop.roundConfirmed(confirmed(driver));
  assert.deepEqual(answers, []);
});

test("a node that does not lead any more refuses renewals, and rounds of its lost term confirm nothing", () => {
  const { driver, token } = steady();
  const { loop, answers } = loopWith(driver);
  loop.renewal(2, token, "1");
  driver.role = "follower";
  loop.renewal(2, token, "2");
  assert.deepEqual(answers, [{ to: 2, stampNs: "2", refusal: "this node is not the Raft leader" }]);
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

test("a valid release starts one failover in the same turn, and an invalid one starts none", async () => {
  const { driver, token } = steady();
  const { loop } = loopWith(driver);
  loop.evaluate();
  await settle();
  const release = { type: "release", token, shutdownLsn: "0/300", text: "t" } as const;
  loop.releaseProposed({ ...release, token: { term: 9, index: 9 } });
  assert.deepEqual(driver.proposed, [], "a token that is not held");
  loop.releaseProposed(release);
  assert.deepEqual(
    driver.proposed.map(({ type }) => type),
    ["begin"],
  );
  // Applied: what it decides now it has proposed already.
  driver.cluster.apply(release);
  driver.cluster.begin({ reason: "released" });
  driver.state = driver.cluster.state;
  loop.evaluate();
  await settle();
  assert.deepEqual(
    driver.proposed.map(({ type }) => type),
    ["begin"],
  );
});

test("a standby that has replayed the shutdown checkpoint is promoted in the same commit as the release", () => {
  for (const isHeardBefore of [true, false]) {
    const { driver: fake, token } = steady();
    const driver = new PendingDriver(fake.cluster);
    const { loop, heard } = loopWith(driver);
    const tell = () => {
      const said = gossip(3, { endOf: token, token, replayLsn: "0/300" });
      heard.set(3, { receivedAtMs: performance.now(), gossip: said });
    };
    const types = () => driver.proposed.map(({ type }) => type);
    const release = { type: "release", token, shutdownLsn: "0/300", text: "t" } as const;
    if (isHeardBefore) tell();
    driver.propose({ ...release, atMs: 0, by: "b" });
    loop.releaseProposed(release);
    if (!isHeardBefore) {
      assert.deepEqual(types(), ["release", "begin"]);
      tell();
      loop.positionHeard();
    }
    assert.deepEqual(types(), ["release", "begin", "promote", "grant"]);
    const promote = driver.proposed[2];
    assert.ok(promote?.type === "promote" && promote.node === 3);
    assert.deepEqual(promote.token, { term: driver.term, index: 52 }, "the token of a begin that is not committed yet");
    loop.evaluate();
    assert.equal(driver.proposed.length, 4, "once");
  }
});

test("a position received before the release triggers no decision", () => {
  const { driver } = steady();
  const { loop } = loopWith(driver);
  let evaluations = 0;
  loop.evaluate = () => {
    evaluations += 1;
  };
  loop.positionHeard();
  assert.equal(evaluations, 0);
  driver.cluster.begin();
  driver.state = driver.cluster.state;
  loop.positionHeard();
  assert.equal(evaluations, 1);
});

test("the leader does not decide ahead of an entry that it does not know", () => {
  const { driver: fake, token } = steady();
  const driver = new PendingDriver(fake.cluster);
  const { loop, heard } = loopWith(driver);
  const said = gossip(3, { endOf: token, token, replayLsn: "0/300" });
  heard.set(3, { receivedAtMs: performance.now(), gossip: said });
  const release = { type: "release", token, shutdownLsn: "0/300", text: "t" } as const;
  driver.propose({ ...release, atMs: 0, by: "b" });
  driver.proposedAt = () => null;
  loop.releaseProposed(release);
  assert.deepEqual(
    driver.proposed.map(({ type }) => type),
    ["release", "begin"],
  );
});

test("a node that does not lead proposes nothing for a release", () => {
  const { driver, token } = steady();
  driver.role = "follower";
  const { loop } = loopWith(driver);
  loop.releaseProposed({ type: "release", token, shutdownLsn: null, text: "t" });
  assert.deepEqual(driver.proposed, []);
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

test("a switchover is not timed from one that was seen in an earlier term", (t) => {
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

test("a standby's absence is not timed from an earlier term", (t) => {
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
  assert.equal(info.mock.calls.filter((call) => /may run for another/.test(call.arguments[0])).length, 1);
});
