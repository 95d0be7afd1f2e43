import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { LeaseGrantor, LeaseHolder, leaseTimings } from "../../../../src/control/failover/lease.js";
import type { Token } from "../../../../src/control/values/token.js";
import { newCluster, steadyCluster } from "../fixtures.js";

const leaseMs = 1000;
const waitMs = 1021;

function leading(elapsedMs = 0, electedAtMs = 0, term = 5): LeaseGrantor {
  const grantor = new LeaseGrantor();
  grantor.becomeLeader({ term, electedAtMs, electionElapsedMs: elapsedMs });
  return grantor;
}

test("the wait exceeds the lease by the maximum clock drift", async () => {
  assert.equal(leaseTimings(leaseMs).waitOutMs, waitMs);
  await fc.assert(
    fc.property(fc.integer({ min: 500, max: 600_000 }), (d) => {
      const { waitOutMs, electionTimeoutMs, renewEveryMs, heartbeatIntervalMs } = leaseTimings(d);
      // W on the fastest grantor's clock is at least D on the slowest holder's.
      assert.ok(waitOutMs * 99 >= d * 101);
      assert.ok(2 * electionTimeoutMs <= d && renewEveryMs * 5 <= d);
      assert.ok(heartbeatIntervalMs * 4 < electionTimeoutMs);
    }),
  );
});

test("F16: a grant waits for more than the lease plus clock drift after the last accepted renewal", () => {
  const { state, first } = steadyCluster();
  const grantor = leading(waitMs);
  assert.ok(grantor.request({ state, from: 1, token: first, stampNs: "1", now: 5000 }).ok);
  assert.equal(grantor.mayGrant(state, 5000 + waitMs).ok, false);
  assert.equal(grantor.mayGrant(state, 5000 + waitMs + 1).ok, true);
});

test("a promoted node that is given up before it opened is waited for like any other holder", () => {
  const cluster = steadyCluster();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  const grantor = leading(waitMs);
  const renewal = { from: 2, token, stampNs: "1" };
  assert.ok(grantor.request({ state: cluster.state, ...renewal, now: 5000 }).ok);
  grantor.roundStarted({ term: 5, sequence: 1 }, [renewal]);
  cluster.begin({ reason: "not-renewed" });
  assert.equal(grantor.request({ state: cluster.state, ...renewal, now: 5001 }).ok, false, "nothing is renewed");
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 1 }, cluster.state), [], "nor confirmed any more");
  cluster.promote(3, cluster.first);
  assert.equal(grantor.mayGrant(cluster.state, 5000 + waitMs).ok, false);
  assert.equal(grantor.mayGrant(cluster.state, 5000 + waitMs + 1).ok, true);
  assert.equal(leading(0).mayGrant(cluster.state, waitMs).ok, false, "nor does a new leader know of its end");
});

test("an accepted renewal counts although its round never ended", () => {
  const { state, first } = steadyCluster();
  const grantor = leading(waitMs);
  grantor.request({ state, from: 1, token: first, stampNs: "1", now: 100 });
  assert.equal(grantor.lastAcceptedMs, 100);
  assert.equal(grantor.mayGrant(state, 500).ok, false);
});

test("F31, R58: a new leader shortens its wait for the old lease by the time that its voters had no leader", () => {
  const { state } = steadyCluster();
  assert.equal(leading(0).mayGrant(state, waitMs).ok, false);
  assert.equal(leading(0).mayGrant(state, waitMs + 1).ok, true);
  assert.equal(leading(600).mayGrant(state, waitMs - 600).ok, false);
  assert.equal(leading(600).mayGrant(state, waitMs - 599).ok, true);
  assert.equal(leading(99_999).mayGrant(state, 1).ok, true);
});

test("R58: a re-elected leader keeps no state from its earlier term", () => {
  const { state, first } = steadyCluster();
  const grantor = leading(waitMs);
  grantor.request({ state, from: 1, token: first, stampNs: "1", now: 10 });
  grantor.roundStarted({ term: 5, sequence: 1 }, [{ from: 1, token: first, stampNs: "1" }]);
  grantor.stepDown();
  assert.equal(grantor.mayGrant(state, 1e9).ok, false, "a follower grants nothing");
  assert.equal(grantor.leaseEndMs(state), Number.POSITIVE_INFINITY);
  grantor.becomeLeader({ term: 7, electedAtMs: 20, electionElapsedMs: 0 });
  assert.equal(grantor.lastAcceptedMs, null);
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 1 }, state), []);
  assert.deepEqual(grantor.roundConfirmed({ term: 7, sequence: 1 }, state), []);
  assert.equal(grantor.mayGrant(state, 20 + waitMs).ok, false);
});

// Tests invariant confirmed-by-later-round.
test("a renewal is confirmed only by a round that started after it", () => {
  const { state, first } = steadyCluster();
  const grantor = leading();
  const renewal = { from: 1, token: first, stampNs: "1" };
  grantor.request({ state, ...renewal, now: 1 });
  grantor.roundStarted({ term: 5, sequence: 4 }, [renewal]);
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 3 }, state), [], "an older round proves nothing");
  assert.deepEqual(grantor.roundConfirmed({ term: 4, sequence: 9 }, state), [], "nor does one of another term");
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 5 }, state), [renewal], "a later one does");
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 5 }, state), [], "once");
});

test("renewals are refused, and confirmed ones not answered, from the moment begin is applied", () => {
  const cluster = steadyCluster();
  const grantor = leading();
  const renewal = { from: 1, token: cluster.first, stampNs: "1" };
  assert.ok(grantor.request({ state: cluster.state, ...renewal, now: 1 }).ok);
  grantor.roundStarted({ term: 5, sequence: 1 }, [renewal]);
  cluster.begin();
  assert.deepEqual(grantor.roundConfirmed({ term: 5, sequence: 1 }, cluster.state), []);
  assert.equal(grantor.request({ state: cluster.state, ...renewal, now: 2 }).ok, false);
  assert.equal(grantor.lastAcceptedMs, 1, "a refused renewal does not put the grant off");
});

test("a promoted node renews nothing before its grant is applied", () => {
  const cluster = steadyCluster();
  const grantor = leading();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  const ask = () => grantor.request({ state: cluster.state, from: 2, token, stampNs: "1", now: 1 }).ok;
  assert.equal(ask(), false);
  cluster.grant();
  assert.equal(ask(), true);
});

// Tests invariant only-the-holder-renews.
test("only the holder renews, and not a token it has released", () => {
  const cluster = steadyCluster();
  const grantor = leading();
  const ask = (from: number, token: Token) =>
    grantor.request({ state: cluster.state, from, token, stampNs: "1", now: 1 }).ok;
  assert.equal(ask(2, cluster.first), false);
  assert.equal(ask(1, { term: 0, index: 1 }), false);
  assert.equal(ask(1, cluster.first), true);
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  assert.equal(ask(1, cluster.first), false);
});

test("a release of the newest granted token waives the wait, an older one does not", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
  assert.equal(leading().mayGrant(cluster.state, 0).ok, true);
  cluster.failover(2, cluster.first, 3, "0/200");
  assert.equal(leading().mayGrant(cluster.state, 0).ok, false);
});

test("the grant waits for the longest lease that the holder may still be using", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "settings", leaseMs: 500 });
  assert.equal(leading().mayGrant(cluster.state, waitMs).ok, false);
  assert.equal(leading().mayGrant(cluster.state, waitMs + 1).ok, true);
});

test("the wait for a lease counts from the last contact with the former leader, or from the last renewal", () => {
  const { state, first } = steadyCluster();
  const grantor = leading(300, 1000);
  assert.equal(grantor.leaseEndMs(state), 700 + waitMs);
  grantor.request({ state, from: 1, token: first, stampNs: "1", now: 1200 });
  assert.equal(grantor.leaseEndMs(state), 1200 + waitMs);
  assert.equal(grantor.mayGrant(state, 1200 + waitMs).ok, false);
});

test("a holder that still renews at a longer lease's interval is not suspected", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "settings", leaseMs: 500 });
  assert.equal(leading(300, 1000).leaseEndMs(cluster.state), 700 + waitMs);
  cluster.failover(2, cluster.first, 3, "0/200");
  assert.equal(leading(300, 1000).leaseEndMs(cluster.state), 700 + leaseTimings(500).waitOutMs);
});

test("answers for a token that was forgotten are dropped", () => {
  const holder = new LeaseHolder();
  const token = { term: 1, index: 2 };
  assert.equal(holder.accepts(token), false);
  holder.hold(token);
  assert.equal(holder.accepts({ term: 1, index: 2 }), true);
  assert.equal(holder.accepts({ term: 1, index: 3 }), false);
  holder.forget();
  assert.equal(holder.accepts(token), false);
});

test("the previous holder's renewals do not count for the current one", () => {
  const cluster = steadyCluster();
  const grantor = leading(waitMs);
  grantor.request({ state: cluster.state, from: 1, token: cluster.first, stampNs: "1", now: 100 });
  assert.equal(grantor.lastAcceptedOf(cluster.state), 100);
  const lastGranted = { token: { term: 9, index: 9 }, holder: 2 };
  assert.equal(grantor.lastAcceptedOf({ ...cluster.state, lastGranted }), null);
});

test("a holder settles a shorter lease once the last longer one has run out, and not for a change that it missed", () => {
  const cluster = steadyCluster();
  const { first } = cluster;
  const holder = new LeaseHolder();
  holder.hold(first);
  const renew = (stamp: number, isLast: boolean) => {
    holder.extends(stamp, cluster.state.leaseMs);
    if (isLast) holder.markAsLongestExtension(stamp);
    return holder.settlement(cluster.state);
  };
  assert.equal(renew(0, true), null, "there is nothing to settle");
  cluster.apply({ type: "settings", leaseMs: 500 });
  assert.equal(holder.settlement(cluster.state), null, "its lease is still the longer one");
  assert.equal(renew(200, false), null, "as after a renewal that ends sooner");
  const early = renew(600, true);
  assert.ok(early !== null);
  cluster.apply({ type: "settings", leaseMs: 1000 });
  renew(700, true);
  cluster.apply({ type: "settings", leaseMs: 500 });
  assert.equal(holder.settlement(cluster.state), null);
  cluster.refused(early, "lease-changed");
  const late = renew(1300, true);
  assert.ok(late !== null);
  assert.equal(leading().mayGrant(cluster.state, 512).ok, false);
  cluster.apply(late);
  assert.equal(leading().mayGrant(cluster.state, 512).ok, true);
  assert.equal(holder.settlement(cluster.state), null);
  cluster.failover(2, first, 3, "0/200");
  cluster.refused(late, "stale-token");
});

test("a node that is not the leader renews nothing", () => {
  const { state, first } = steadyCluster();
  const grantor = leading();
  grantor.stepDown();
  assert.equal(grantor.request({ state, from: 1, token: first, stampNs: "1", now: 1 }).ok, false);
});

test("a renewal whose round began in an earlier term is not confirmed in a later one", () => {
  const { state, first } = steadyCluster();
  const grantor = leading(0, 0, 7);
  grantor.roundStarted({ term: 5, sequence: 1 }, [{ from: 1, token: first, stampNs: "1" }]);
  assert.deepEqual(grantor.roundConfirmed({ term: 7, sequence: 1 }, state), []);
});

test("neither the first primary nor a re-elected one renews before its grant is applied", () => {
  for (const cluster of [newCluster(), steadyCluster()]) {
    const parent = cluster.state.current;
    cluster.begin();
    const token = cluster.promote(1, parent);
    const ask = () => leading().request({ state: cluster.state, from: 1, token, stampNs: "1", now: 1 }).ok;
    assert.equal(ask(), false);
    cluster.grant();
    assert.equal(ask(), true);
  }
});

test("a shorter lease is settled only on a confirmation of the latest extension, while the token is held", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "settings", leaseMs: 500 });
  const holder = new LeaseHolder();
  const settles = (extended: number, confirmed: number) => {
    holder.extends(extended, 500);
    holder.markAsLongestExtension(confirmed);
    return holder.settlement(cluster.state) !== null;
  };
  holder.hold(cluster.first);
  assert.equal(settles(200, 100), false);
  assert.equal(settles(300, 300), true);
  holder.forget();
  assert.equal(settles(400, 400), false);
});
