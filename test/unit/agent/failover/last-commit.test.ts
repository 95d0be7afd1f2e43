import assert from "node:assert/strict";
import { test } from "node:test";
import { LastCommit } from "../../../../src/agent/failover/last-commit.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import type { Token } from "../../../../src/control/values/token.js";
import { gossip, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { live, settle } from "../fakes.js";
import { failWith, hang, ScriptedNode, systemError } from "./scripted-node.js";

const leaseMs = 1000;
const timeoutMs = 20_000;

/** Node 1 is the primary, and its lease has just ended. Node 2 has replayed up to 0/200. */
class Primary extends ScriptedNode {
  readonly lease = { abandonRenewals: () => undefined, endsByMs: 50_000, mayHaveOpened: () => this.hasOpened };
  readonly heard = new Map<number, Heard>();
  readonly reads: Array<[timeline: number, fromLsn: string]> = [];
  readonly token: Token;
  readonly lastCommit: LastCommit;
  promotedUnder: Token | null;
  pointedAt: Token | null = null;
  isAuthenticated = true;
  hasOpened = true;
  readonly sent: Array<[to: number, data: string | null]> = [];
  commitEnd = "0/300";
  leader = 2;
  unresponsive: string | null = null;
  frozenMs = 0;
  gossipsSent = 0;

  constructor(cluster = steadyCluster()) {
    super(cluster, 1);
    this.token = cluster.first;
    this.promotedUnder = cluster.first;
    this.clock.nowMs = this.lease.endsByMs;
    this.settings = { crashRecoveryTimeoutMs: timeoutMs };
    this.heard.set(2, { receivedAtMs: 0, gossip: gossip(2, { token: this.token }) });
    this.lastCommit = new LastCommit({
      ...this.context,
      gossip: this.heard,
      lease: this.lease,
      leaseMs: () => leaseMs,
      sendGossip: () => void this.gossipsSent++,
      driver: { status: () => ({ leader: this.leader }) },
      health: { unresponsive: () => this.unresponsive },
      loop: live(() => ({ activeMs: this.clock.nowMs - this.frozenMs })),
      record: this,
      standbyOffer: () => null,
      network: {
        isAuthenticated: () => this.isAuthenticated,
        encodePayload: (subject, data) => `${subject}: ${data.length}`,
      },
      outbox: { send: (to, { data }) => void this.sent.push([to, data]) },
      postmaster: {
        readWal: () => this.step("read WAL").then(() => new Uint8Array(16)),
        streamWal: () => this.pieces(),
        probeWalWrite: () => this.step("probe"),
        findWalEnd: async (timeline, fromLsn) => {
          this.reads.push([timeline, fromLsn]);
          await this.step("read");
          return { commitLsn: this.commitEnd, endLsn: "0/500" };
        },
      },
    });
  }

  async *pieces(): AsyncGenerator<Uint8Array> {
    yield await this.step("read WAL").then(() => new Uint8Array(16));
  }

  async poll(afterMs = 0): Promise<void> {
    this.clock.nowMs += afterMs;
    this.lastCommit.poll();
    await settle();
  }

  get reported() {
    return this.lastCommit.gossip().lastCommit;
  }

  get probes(): number {
    return this.steps.filter((step) => step === "probe").length;
  }

  renew(): void {
    this.lease.endsByMs = this.clock.nowMs + leaseMs;
  }
}

test("once its lease has ended, the last primary reads the WAL that no standby has and announces its last commit", async () => {
  const node = new Primary();
  await node.poll();
  await node.poll(leaseMs);
  assert.deepEqual(node.reads, [[2, "0/200"]]);
  assert.deepEqual(node.lastCommit.gossip(), {
    crashWaitMs: timeoutMs,
    lastCommit: { token: node.token, lsn: "0/300" },
    walOffer: { token: node.token, timeline: 2, endLsn: "0/500", canStream: true },
  });
  assert.equal(node.gossipsSent, 1);
});

test("the WAL is read again once the backends have exited", async () => {
  const node = new Primary();
  await node.poll();
  node.commitEnd = "0/400";
  await node.lastCommit.refresh();
  assert.equal(node.lastCommit.gossip().walOffer?.isFinal, true);
  assert.deepEqual(node.reported, { token: node.token, lsn: "0/400" });
});

test("a standby's request for offered WAL is answered with a piece that is encoded for its token and position", async () => {
  const node = new Primary();
  await node.poll();
  await node.lastCommit.sender.serve(2, { kind: "walRequest", token: node.token, fromLsn: "0/200" });
  assert.deepEqual(node.sent, [[2, `wal ${node.token.term}.${node.token.index} 0/200: 16`]]);
});

test("standbys that request the same WAL at the same time share one read", async () => {
  const node = new Primary();
  await node.poll();
  const serve = (to: number) =>
    node.lastCommit.sender.serve(to, { kind: "walRequest", token: node.token, fromLsn: "0/200" });
  await Promise.all([serve(2), serve(3)]);
  await serve(2);
  assert.deepEqual(
    node.sent.map(([to, data]) => data && to),
    [2, 3, 2],
  );
  assert.equal(node.steps.filter((step) => step === "read WAL").length, 2);
});

const refused: Record<string, (node: Primary) => object | undefined> = {
  "a node that is not a data member": () => ({ to: 9 }),
  "another token": () => ({ token: { term: 9, index: 9 } }),
  "WAL after the end of the offer": () => ({ fromLsn: "0/500" }),
  "a peer that is not authenticated": (node) => void Object.assign(node, { isAuthenticated: false }),
  "a node that has followed a later primary": (node) => void Object.assign(node, { pointedAt: { term: 9, index: 9 } }),
  "a file that cannot be read": (node) => void Object.assign(node.during, { "read WAL": failWith(systemError("EIO")) }),
  "an offer that ends during the read": (node) => void Object.assign(node.during, { "read WAL": () => node.renew() }),
};
for (const [what, change] of Object.entries(refused)) {
  test(`no WAL is handed over for ${what}`, async () => {
    const node = new Primary();
    await node.poll();
    const { to, ...request } = { to: 2, token: node.token, fromLsn: "0/200", ...change(node) };
    await node.lastCommit.sender.serve(to, { kind: "walRequest", ...request });
    assert.deepEqual(node.sent, [[to, null]]);
  });

  test(`no WAL is streamed for ${what}`, async () => {
    const node = new Primary();
    await node.poll();
    const usual = { token: node.token, fromLsn: "0/200" };
    assert.equal((await node.lastCommit.sender.stream(2, usual).next()).done, false);
    const { to, ...request } = { to: 2, ...usual, ...change(node) };
    assert.equal((await node.lastCommit.sender.stream(to, request).next()).done, true);
  });
}

const unread: Record<string, (node: Primary) => unknown> = {
  "while the lease may be running": (node) => node.lease.endsByMs++,
  "on a node that was never promoted": (node) => Object.assign(node, { promotedUnder: null }),
  "once another node has been granted a lease": (node) => node.cluster.failover(2, node.token, 3, "0/200"),
  "while no standby has the marker": (node) => node.heard.clear(),
  "during a rejoin, which rewrites the WAL": (node) => Object.assign(node.settings, { standsInFor: "rejoin" }),
};
for (const [when, change] of Object.entries(unread)) {
  test(`the last commit is not read ${when}`, async () => {
    const node = new Primary();
    change(node);
    await node.poll();
    assert.deepEqual(node.reads, []);
    assert.deepEqual(node.lastCommit.gossip(), { crashWaitMs: timeoutMs });
    assert.deepEqual(node.log.lines, []);
  });
}

test("under the quorum guarantee the last commit is not read, and no election waits for the server", async () => {
  const node = new Primary(quorumCluster());
  node.cluster.begin();
  await node.poll();
  assert.deepEqual(node.reads, []);
  assert.equal(node.lastCommit.mayBeAwaited, false);
});

test("a renewal withdraws the last commit, which is read again when that lease has ended", async () => {
  const node = new Primary();
  await node.poll();
  node.renew();
  node.commitEnd = "0/400";
  await node.poll(leaseMs - 1);
  assert.equal(node.reported, undefined);
  await node.poll(1);
  assert.deepEqual(node.reported, { token: node.token, lsn: "0/400" });
});

test("a renewal during the read invalidates its result", async () => {
  const node = new Primary();
  node.during.read = () => node.renew();
  await node.poll();
  assert.equal(node.reads.length, 1);
  assert.equal(node.reported, undefined);
});

test("the last commit is withdrawn when a later token is granted", async () => {
  const node = new Primary();
  await node.poll();
  node.cluster.failover(2, node.token, 3, "0/300");
  assert.equal(node.reported, undefined);
});

test("a failed read is logged, announces nothing, and is retried after one lease", async () => {
  const node = new Primary();
  node.during.read = failWith(new Error("invalid record"));
  await node.poll();
  node.during.read = undefined;
  await node.poll(leaseMs - 1);
  assert.deepEqual([node.reported, node.gossipsSent], [undefined, 0]);
  assert.ok(node.log.has(/^warning: .*last commit: invalid record/));
  await node.poll(1);
  assert.deepEqual(node.reported, { token: node.token, lsn: "0/300" });
});

const awaited: Array<[when: string, change: (node: Primary) => unknown, isAwaited: boolean]> = [
  ["while a candidate is being selected", () => undefined, true],
  ["once a candidate is chosen", (node) => node.cluster.promote(2, node.token), false],
  ["without a Raft leader", (node) => Object.assign(node, { leader: 0 }), false],
  ["unless it was the last primary", (node) => Object.assign(node, { promotedUnder: null }), false],
  ["if crash_recovery_timeout is 0", (node) => Object.assign(node.settings, { crashRecoveryTimeoutMs: 0 }), false],
];
for (const [when, change, isAwaited] of awaited) {
  test(`the server ${isAwaited ? "may be" : "is not"} awaited ${when}`, () => {
    const node = new Primary();
    node.cluster.begin();
    change(node);
    assert.equal(node.lastCommit.mayBeAwaited, isAwaited);
  });
}

test("the wait is 30 s with a library that lacks crash_recovery_timeout", () => {
  const node = new Primary();
  node.settings = {};
  assert.equal(node.lastCommit.waitMs, 30_000);
});

const testWrites: Array<[outcome: string, probe: () => unknown, waitMs: number]> = [
  ["succeeds", () => undefined, timeoutMs],
  ["finds the volume full", failWith(systemError("ENOSPC")), timeoutMs],
  ["fails", failWith(systemError("EIO")), 0],
  ["hangs", hang, 0],
];
for (const [outcome, probe, waitMs] of testWrites) {
  test(`an unresponsive primary asks for ${waitMs === 0 ? "no" : "the full"} wait if a test write ${outcome} for over a lease`, async () => {
    const node = new Primary();
    node.unresponsive = "commits hang";
    node.during.probe = probe;
    await node.poll();
    await node.poll(leaseMs);
    assert.equal(node.lastCommit.gossip().crashWaitMs, timeoutMs);
    await node.poll(1);
    assert.equal(node.lastCommit.gossip().crashWaitMs, waitMs);
  });
}

test("time in which the agent was frozen does not count against the storage", async () => {
  const node = new Primary();
  node.unresponsive = "commits hang";
  node.during.probe = hang;
  await node.poll();
  node.frozenMs = 5 * leaseMs;
  await node.poll(5 * leaseMs);
  assert.equal(node.lastCommit.waitMs, timeoutMs);
});

test("failed storage is tested twice per lease until it recovers, even if the server is no longer unresponsive", async () => {
  const node = new Primary();
  node.unresponsive = "commits hang";
  node.during.probe = failWith(systemError("EIO"));
  await node.poll();
  node.unresponsive = null;
  await node.poll(leaseMs / 2 - 1);
  assert.equal(node.probes, 1);
  await node.poll(1);
  await node.poll(leaseMs);
  assert.deepEqual([node.probes, node.lastCommit.waitMs], [3, 0]);
  node.during.probe = undefined;
  await node.poll(leaseMs);
  await node.poll(leaseMs);
  assert.deepEqual([node.probes, node.lastCommit.waitMs], [4, timeoutMs]);
});

test("the storage of a responsive primary or an unresponsive standby is not tested", async () => {
  for (const change of [{}, { promotedUnder: null, unresponsive: "queries hang" }]) {
    const node = Object.assign(new Primary(), change);
    await node.poll();
    assert.equal(node.probes, 0);
  }
});
