import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { LeaseKeeper } from "../../../../src/agent/server/lease.js";
import type { Token } from "../../../../src/control/values/token.js";
import { steadyCluster } from "../../control/fixtures.js";
import { FakeSupervisor, LogLines, nodeContext, settle } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const token: Token = { term: 2, index: 7 };
const newer: Token = { term: 3, index: 1 };
/** Renewals are asked for by the tests, not by the keeper's timer. */
const leaseMs = 60_000;

const keepers: LeaseKeeper[] = [];
afterEach(() => {
  for (const keeper of keepers.splice(0)) keeper.forget();
});

function keeper(supervisor = new FakeSupervisor(), manualClock?: SteppedClock) {
  const sent: Array<{ token: Token; stampNs: string }> = [];
  const log = new LogLines();
  const made = { unfit: null as string | null, leaderKnown: true, leaseMs, leaseCeilingMs: leaseMs };
  const clocks = { monotonicMs: 0, bootMs: 0, wallMs: 0 };
  const lease = new LeaseKeeper({
    ...nodeContext,
    link: supervisor.link,
    log: log.logger,
    leaseMs: () => made.leaseMs,
    unfit: () => made.unfit,
    state: () => ({ ...nodeContext.state(), leaseMs: made.leaseMs, leaseCeilingMs: made.leaseCeilingMs }),
    clock: manualClock ?? {
      ...systemClock,
      now: () => clocks.monotonicMs,
      bootMs: () => clocks.bootMs,
      wallMs: () => clocks.wallMs,
    },
    outbox: {
      sendToLeader: ({ token: of, stampNs }) => {
        if (made.leaderKnown) sent.push({ token: of, stampNs });
        return made.leaderKnown;
      },
    },
  });
  keepers.push(lease);
  return Object.assign(made, { supervisor, lease, sent, log, clocks });
}

// Tests invariant deadline-precedes-request.
test("R55: the lease counts from the stamp taken before the request, however late its confirmation comes", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  const stamped = supervisor.nowMs;
  supervisor.nowMs += 10_000;
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  await settle();
  assert.equal(supervisor.deadlineMs, stamped + leaseMs);
});

test("a new holder requests its timestamp while installing the token, and renews at once", async () => {
  const { supervisor, lease, sent } = keeper();
  supervisor.hold();
  const held = lease.hold(token);
  await settle();
  assert.deepEqual(supervisor.names(), ["token", "stamp"]);
  supervisor.release();
  await held;
  assert.equal(sent.length, 1);
});

test("a token that is forgotten while it is being installed is not renewed", async () => {
  const { supervisor, lease, sent } = keeper();
  supervisor.hold();
  const held = lease.hold(token);
  lease.forget();
  supervisor.release();
  await held;
  assert.deepEqual([lease.token, sent], [null, []]);
});

test("the stamp is taken before the renewal is sent", async () => {
  const { supervisor, lease, sent } = keeper();
  supervisor.hold();
  const held = lease.hold(token);
  supervisor.release();
  await held;
  supervisor.hold();
  await settle();
  assert.equal(sent.length, 1);
  lease.renew();
  await settle();
  assert.equal(sent.length, 1, "nothing is sent before the stamp is there");
  supervisor.nowMs += 5000;
  supervisor.release();
  await settle();
  assert.equal(sent[1]?.stampNs, "1000000000", "and the stamp is of the time of the request");
});

test("a confirmation for a forgotten token does not reach shared memory", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  lease.forget();
  await supervisor.link.expire();
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  await settle();
  assert.equal(supervisor.names().includes("renew"), false);
  assert.equal(supervisor.deadlineMs, 0);
});

test("expiring the lease overrides a renewal already sent to the supervisor", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  lease.forget();
  await supervisor.link.expire();
  await settle();
  assert.deepEqual(supervisor.names().slice(-2), ["renew", "expire"]);
  assert.equal(supervisor.deadlineMs, 0);
});

test("a token that is forgotten while its stamp is under way is not renewed", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  sent.length = 0;
  supervisor.hold();
  lease.renew();
  lease.forget();
  supervisor.release();
  await settle();
  assert.deepEqual(sent, []);
});

test("a confirmation for an older token does not extend a newer lease", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  await lease.hold(newer);
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  await settle();
  assert.equal(supervisor.deadlineMs, 0);
  assert.equal(lease.live, false);
});

test("confirmations from before an agent freeze do not revive the lease", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  supervisor.nowMs += 3 * leaseMs;
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  await settle();
  assert.equal(supervisor.writable, false);
  assert.equal(supervisor.word().remainingMs, 0);
  assert.equal(lease.live, false);
});

test("a shorter lease is settled when the server's deadline no longer comes from the longer one", async () => {
  const made = keeper();
  const { supervisor, lease, sent } = made;
  const state = { ...steadyCluster().state, leaseMs: 10_000, leaseCeilingMs: leaseMs };
  const confirm = async () => {
    await settle();
    lease.confirmed(token, sent.at(-1)?.stampNs ?? "");
    await settle();
  };
  await lease.hold(token);
  await confirm();
  made.leaseMs = 10_000;
  for (const [passedMs, isSettled] of [
    [49_000, false],
    [2000, true],
  ] as const) {
    supervisor.nowMs += passedMs;
    lease.renew();
    await confirm();
    assert.equal(lease.settlement(state) !== null, isSettled);
  }
});

test("a late reply is aged from the time of its request", async () => {
  const { supervisor, lease, sent, clocks } = keeper();
  await lease.hold(token);
  await settle();
  supervisor.hold();
  lease.confirmed(token, sent[0]?.stampNs ?? "");
  clocks.monotonicMs += leaseMs;
  supervisor.release();
  await settle();
  assert.equal(supervisor.word().remainingMs, leaseMs, "that is what the answer says");
  assert.equal(lease.live, false);
});

for (const clock of ["monotonicMs", "bootMs", "wallMs"] as const) {
  test(`the agent considers its lease valid for no longer than ${clock} alone allows`, async () => {
    const { lease, sent, clocks } = keeper();
    await lease.hold(token);
    await settle();
    lease.confirmed(token, sent[0]?.stampNs ?? "");
    await settle();
    clocks[clock] += leaseMs - 1;
    assert.equal(lease.remainingMs(), 1);
    clocks[clock] += 1;
    assert.equal(lease.live, false);
    clocks[clock] -= 10 * leaseMs;
    assert.equal(lease.remainingMs(), leaseMs, "a clock that is set back lengthens nothing");
  });
}

test("a restarted agent keeps the shared-memory lease and only renews it", async () => {
  const supervisor = new FakeSupervisor();
  Object.assign(supervisor, { token, deadlineMs: 5000, open: true });
  const { lease, sent } = keeper(supervisor);
  await lease.hold(token);
  await settle();
  assert.equal(lease.open, true);
  assert.equal(lease.live, true);
  assert.equal(supervisor.deadlineMs, 5000);
  assert.equal(sent.length, 1);
});

test("a token older than the one in shared memory is not held", async () => {
  const supervisor = new FakeSupervisor();
  Object.assign(supervisor, { token: newer });
  const { lease, sent, log } = keeper(supervisor);
  await lease.hold(token);
  await settle();
  assert.equal(lease.token, null);
  assert.deepEqual(sent, []);
  assert.ok(log.has("has a newer token"));
});

test("the lease is not renewed with an unhealthy server or without a leader, and each cause is logged once", async () => {
  const made = keeper();
  await made.lease.hold(token);
  await settle();
  made.sent.length = 0;
  made.unfit = "the local server is gone";
  made.lease.renew();
  made.lease.renew();
  await settle();
  made.unfit = null;
  made.leaderKnown = false;
  made.lease.renew();
  await settle();
  assert.deepEqual(made.sent, []);
  assert.equal(made.log.lines.filter((line) => line.includes("the local server is gone")).length, 1);
  assert.ok(made.log.has("no Raft leader is known"));
});

test("a supervisor that fails once does not end the renewals", async () => {
  const { supervisor, lease, sent } = keeper();
  await lease.hold(token);
  await settle();
  sent.length = 0;
  supervisor.failNext.set("stamp", new Error("the supervisor did not answer"));
  lease.renew();
  await settle();
  lease.renew();
  await settle();
  assert.equal(sent.length, 1);
});

test("with less than half of the lease left, or none, it is renewed once per heartbeat interval", async () => {
  const { lease, sent, clocks } = keeper();
  await lease.hold(token);
  lease.confirmed(token, sent.pop()?.stampNs ?? "");
  await settle();
  const counts: number[] = [];
  for (const share of [0.49, 0.51, 0.53, 0.57, 1.1]) {
    clocks.monotonicMs = share * leaseMs;
    lease.renewIfLow();
    await settle();
    counts.push(sent.length);
  }
  assert.deepEqual(counts, [0, 1, 1, 2, 3]);
});

/** Holds `token` with a confirmed lease, on a manual clock that still reads 0. */
async function holder() {
  const clock = new SteppedClock();
  const made = keeper(new FakeSupervisor(), clock);
  const confirm = async () => {
    made.lease.confirmed(token, made.sent.at(-1)?.stampNs ?? "");
    await settle();
  };
  await made.lease.hold(token);
  await confirm();
  return Object.assign(made, { clock, confirm });
}

test("holding the same token again leaves the lease as it is", async () => {
  const { supervisor, lease, log } = await holder();
  await lease.hold(token);
  assert.deepEqual(supervisor.names(), ["token", "stamp", "renew"]);
  assert.deepEqual(log.lines, []);
});

test("an unhealthy server installs its token but requests no lease", async () => {
  const made = keeper();
  made.unfit = "commits hang";
  await made.lease.hold(token);
  await settle();
  assert.deepEqual([made.lease.token, made.sent], [token, []]);
});

test("no renewal starts without a token, or while another waits for its stamp", async () => {
  assert.equal(keeper().lease.renew(), false);
  const { supervisor, lease } = await holder();
  supervisor.hold();
  assert.deepEqual([lease.renew(), lease.renew()], [true, false]);
});

test("a new agent assumes that its predecessor has just renewed the lease", () => {
  const clock = new SteppedClock();
  clock.nowMs = 500;
  assert.equal(keeper(new FakeSupervisor(), clock).lease.endsByMs, 500 + leaseMs + 1);
});

test("the lease may run for its full duration after the last confirmation, until all backends have exited", async () => {
  const { lease, clock, confirm } = await holder();
  clock.nowMs = 500;
  await confirm();
  lease.forget();
  assert.equal(lease.endsByMs, 500 + leaseMs + 1);
  lease.markEnded();
  assert.ok(lease.endsByMs <= clock.nowMs);
});

test("shortening the lease does not move the end of one that is running", async () => {
  const made = await holder();
  Object.assign(made, { leaseMs: 1000, leaseCeilingMs: 1000 });
  assert.equal(made.lease.endsByMs, leaseMs + 1);
});

test("the age of the last confirmation is infinite once the token is forgotten", async () => {
  const { lease, clock } = await holder();
  clock.nowMs = 500;
  assert.equal(lease.confirmedAgoMs, 500);
  lease.forget();
  assert.equal(lease.confirmedAgoMs, Number.POSITIVE_INFINITY);
});

test("a refusal is logged only for the token that is held", async () => {
  const { lease, log } = await holder();
  lease.refused({ term: 1, index: 1 }, "it is not the newest");
  lease.refused(token, "it is being replaced");
  assert.deepEqual(log.lines, ["warning: the Raft leader refused to renew the lease: it is being replaced"]);
});

test("a recurring problem is logged again only after a renewal that restored half of the lease", async () => {
  for (const [lateMs, lines] of [
    [leaseMs / 2, 2],
    [leaseMs / 2 + 1, 1],
  ] as const) {
    const { supervisor, lease, log, confirm } = await holder();
    lease.refused(token, "this node is not the Raft leader");
    supervisor.nowMs += lateMs;
    await confirm();
    lease.refused(token, "this node is not the Raft leader");
    assert.equal(log.lines.length, lines);
  }
});

test("opening fails for a token other than the one that is open", async () => {
  const { lease } = await holder();
  assert.equal(await lease.enableWrites(token), true);
  assert.equal(await lease.enableWrites(newer), false);
});

test("an expired lease is closed at once, and the next renewal restores it without opening it", async () => {
  const { lease, confirm } = await holder();
  await lease.enableWrites(token);
  await lease.expire();
  assert.deepEqual([lease.token, lease.live, lease.open], [token, false, false]);
  lease.renew();
  await settle();
  await confirm();
  assert.deepEqual([lease.live, lease.open], [true, false]);
});

for (const [when, event, isLive, endsAtMs] of [
  ["it is confirmed", "confirm", true, 10],
  ["the token is forgotten", "forget", false, 10],
  ["its time is up", null, false, 200],
] as const) {
  test(`the wait for a lease ends as soon as ${when}`, async () => {
    const clock = new SteppedClock();
    const { lease, sent } = keeper(new FakeSupervisor(), clock);
    await lease.hold(token);
    if (event === "confirm") clock.after(10, () => lease.confirmed(token, sent[0]?.stampNs ?? ""));
    if (event === "forget") clock.after(10, () => lease.forget());
    assert.equal(await clock.finish(lease.awaitLive(token, 200)), isLive);
    assert.equal(clock.nowMs, endsAtMs);
  });
}

test("a wait that has no time left succeeds only for the token of the live lease", async () => {
  const { lease } = await holder();
  assert.equal(await lease.awaitLive(token, 0), true);
  assert.equal(await lease.awaitLive(newer, 0), false);
});
