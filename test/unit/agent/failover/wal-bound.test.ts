import assert from "node:assert/strict";
import { test } from "node:test";
import { WalBoundReporter } from "../../../../src/agent/failover/wal-bound.js";
import type { FailoverReason, Position } from "../../../../src/control/state/promotion.js";
import { formatToken, type Token, tokensEqual } from "../../../../src/control/values/token.js";
import type { ReceivedWal } from "../../../../src/postgres/wal/wal-end.js";
import type { NodeState } from "../../../../src/storage/types.js";
import { position, quorumCluster } from "../../control/fixtures.js";
import { settle } from "../fakes.js";
import { ScriptedNode } from "./scripted-node.js";

/** Node 2 has stopped receiving. It has replayed up to 0/200, and its files end at 0/900. */
class Standby extends ScriptedNode {
  readonly first: Token;
  readonly reporter: WalBoundReporter;
  files: ReceivedWal = { endLsn: "0/900", damagedUpTo: null };
  newestTimeline = 2;
  reported: { token: Token; position: Position } | null = null;
  hasOpened = false;
  missingVolume: string | null = null;

  constructor(nodeState: Partial<NodeState> = {}, cluster = quorumCluster()) {
    super(cluster, 2, { pointedAt: formatToken(cluster.first), ...nodeState });
    this.first = cluster.first;
    this.seen = { ...this.seen, markerToken: this.first, replayDone: false, receiveLsn: "0/900" };
    this.reporter = new WalBoundReporter({
      ...this.context,
      server: {},
      postmaster: { findReceivedWal: async (timeline) => (timeline > this.newestTimeline ? null : this.files) },
      network: { isAuthenticated: () => true },
      lease: { mayHaveOpened: () => this.hasOpened },
      record: this.record,
      volumes: { whyNotPromotable: () => this.missingVolume },
      serverStatus: this.serverStatus,
      serverMonitor: this.serverMonitor,
      pledger: {
        positionFor: (token) => (tokensEqual(this.reported?.token ?? null, token) ? this.reported!.position : null),
      },
    });
  }

  begin(reason: FailoverReason = "lease-expired", target: number | null = null): Token {
    const token = this.cluster.begin({ reason, target });
    this.reporter.poll();
    return token;
  }

  report(token: Token): void {
    this.reported = { token, position: position({ token: this.first }) as Position };
  }

  /** The bound and the end of the offer after this time. */
  async after(ms: number) {
    this.clock.nowMs += ms;
    this.reporter.poll();
    await settle();
    const { walBound, standbyOffer } = this.reporter.gossip();
    return [walBound?.lsn, standbyOffer?.offer.endLsn];
  }
}

const nothing = [undefined, undefined];

test("a standby that is late with its position gives the end of its files, and offers them", async () => {
  const node = new Standby();
  const token = node.begin();
  assert.deepEqual(await node.after(100), nothing);
  assert.deepEqual(await node.after(100), ["0/900", "0/900"]);
  node.report(token);
  assert.deepEqual(await node.after(100), nothing);
});

// Checks invariant bound-follows-lease.
test("the bound is not read while the old primary may have its lease", async () => {
  const node = new Standby();
  node.begin("operator");
  assert.deepEqual(await node.after(node.cluster.state.leaseMs), nothing);
  assert.deepEqual(await node.after(100), ["0/900", "0/900"]);
});

test("the bound includes damaged WAL, and the offer does not", async () => {
  const node = new Standby();
  node.files = { endLsn: "0/500", damagedUpTo: "0/900" };
  node.begin();
  assert.deepEqual(await node.after(200), ["0/900", "0/500"]);
});

test("WAL is not offered before the marker proves whose it is", async () => {
  const node = new Standby();
  node.seen = { ...node.seen, markerToken: null };
  node.begin();
  assert.deepEqual(await node.after(200), ["0/900", undefined]);
});

/** The standby follows the next primary, whose timeline 3 begins at 0/A00, but has files of timeline 2 only. */
function behindSwitch(): Standby & { readonly second: Token } {
  const cluster = quorumCluster();
  const second = cluster.failover(3, cluster.first, 3, "0/A00");
  const node = new Standby({ pointedAt: formatToken(second) }, cluster);
  node.begin();
  return Object.assign(node, { second });
}

test("a standby whose backlog is on an earlier timeline gives its bound there, and offers that WAL", async () => {
  const node = behindSwitch();
  assert.deepEqual(await node.after(200), ["0/900", "0/900"]);
  const { walBound, standbyOffer } = node.reporter.gossip();
  assert.deepEqual([walBound?.token, standbyOffer?.offer.timeline], [node.first, 2]);
});

test("WAL that is missing after an earlier timeline counts as the newest primary's", async () => {
  const node = behindSwitch();
  node.files = { endLsn: "0/900", damagedUpTo: "0/B00" };
  assert.deepEqual(await node.after(200), ["0/B00", "0/900"]);
  assert.deepEqual(node.reporter.gossip().walBound?.token, node.second);
});

test("a standby that has no files of the timeline that it has replayed has no bound", async () => {
  const node = behindSwitch();
  node.seen = { ...node.seen, markerToken: node.second };
  assert.deepEqual(await node.after(200), nothing);
});

const disqualified: Record<string, () => Standby> = {
  "still receives WAL": () => {
    const node = new Standby();
    node.seen = { ...node.seen, receiver: { status: "streaming", latestEndLsn: null } };
    return node;
  },
  "rejects connections, but has a receiver": () => {
    const node = new Standby();
    const startup = { replayLsn: "0/200", isFollowing: false, hasReceiver: true } as const;
    node.seen = { ...node.seen, reachable: false, rejecting: true, inRecovery: null, startup };
    return node;
  },
  "is down": () => {
    const node = new Standby();
    node.serverMonitor.serverDied();
    return node;
  },
  "has an unfinished rejoin": () => new Standby({ rejoin: "99.99" }),
  "was promoted after it last followed": () => new Standby({ promotedUnder: "99.99" }),
  "lacks a volume": () => Object.assign(new Standby(), { missingVolume: "pg_wal is outdated" }),
};

for (const [why, create] of Object.entries(disqualified)) {
  test(`a standby that ${why} has no bound`, async () => {
    const node = create();
    node.begin();
    assert.deepEqual(await node.after(200), nothing);
  });
}

test("a standby that has reported has no bound, and offers its WAL only if another node is the target", async () => {
  for (const [target, expected] of [
    [3, [undefined, "0/200"]],
    [2, nothing],
    [null, nothing],
  ] as const) {
    const node = new Standby();
    node.report(node.begin("operator", target));
    assert.deepEqual(await node.after(0), expected);
  }
});

test("a holder that is replaced gives the position at which it was chosen, unless it may have opened", async () => {
  const node = new Standby();
  node.report(node.begin());
  node.cluster.promote(2, node.first);
  node.cluster.grant();
  node.begin("operator", 3);
  assert.deepEqual(await node.after(0), ["0/200", "0/200"]);
  node.hasOpened = true;
  assert.deepEqual(await node.after(10_000), nothing);
  Object.assign(node, { hasOpened: false, reported: null });
  assert.deepEqual(await node.after(10_000), nothing);
});

test("a last primary that has come back and reported gives no bound, which would mean that it never opened", async () => {
  const node = new Standby();
  node.report(node.begin());
  node.cluster.promote(2, node.first);
  node.cluster.grant();
  node.report(node.begin("operator", 3));
  assert.deepEqual(await node.after(10_000), [undefined, "0/200"]);
});
