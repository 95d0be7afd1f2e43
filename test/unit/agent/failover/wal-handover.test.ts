import assert from "node:assert/strict";
import { test } from "node:test";
import { WalTaker } from "../../../../src/agent/failover/wal-handover.js";
import { Cancellation } from "../../../../src/agent/runtime/cancellation.js";
import type { WalOffer } from "../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { failWith, ScriptedNode, systemError } from "./scripted-node.js";

const leaseMs = 1000;

/** Node 2 has replayed up to 0/200. Node 1 offers WAL up to 0/380, in pieces of 0x100 bytes. */
class Standby extends ScriptedNode {
  readonly offer: WalOffer;
  readonly taker: WalTaker;
  readonly cancellation = new Cancellation();
  readonly heard = new Map<number, Heard>();
  readonly written: string[] = [];
  isAuthenticated = true;
  readonly streamsFrom: string[] = [];
  read = async () => new Uint8Array(0xc0);
  /** Returns the source's answer, or undefined for none. */
  answer: () => string | null | undefined = () => "x".repeat(0x100);

  constructor(
    cluster = steadyCluster(),
    readonly leastStreamBytes = Number.POSITIVE_INFINITY,
  ) {
    super(cluster, 2);
    cluster.begin();
    this.offer = { token: cluster.first, timeline: 2, endLsn: "0/380" };
    this.heard.set(1, { receivedAtMs: this.clock.nowMs, gossip: gossip(1, { walOffer: this.offer }) });
    this.taker = new WalTaker(
      {
        ...this.context,
        gossip: this.heard,
        leaseMs: () => leaseMs,
        sendGossip: () => void this.steps.push("sendGossip"),
        network: { isAuthenticated: () => this.isAuthenticated, decodePayload: (_subject, text) => Buffer.from(text) },
        transport: {
          connected: () => [1],
          streams: {
            leastBytes: this.leastStreamBytes,
            open: (_from, { fromLsn }) => {
              this.streamsFrom.push(fromLsn);
              return { read: this.read, close: () => undefined };
            },
          },
        },
        outbox: {
          send: (to, { token, fromLsn }) => {
            const data = this.answer();
            if (data !== undefined) this.taker.fetcher.received(to, { kind: "wal", token, fromLsn, data });
          },
        },
        server: {
          handedWal: {
            write: async ({ fromLsn, bytes }) => {
              await this.step("write");
              this.written.push(`${fromLsn} ${bytes.length}`);
            },
            wake: () => this.step("wake"),
          },
        },
      },
      this.serverMonitor,
      this.cancellation,
    );
  }

  take(fromLsn = "0/200"): Promise<boolean> {
    return this.clock.finish(this.taker.take({ type: "takeWal", source: 1, offer: this.offer, fromLsn, text: "" }));
  }
}

test("a standby writes the pieces up to the end of the offer, and announces its position after replay", async () => {
  const node = new Standby();
  node.atPoll = (poll) => (poll < 3 ? {} : { replayLsn: "0/380" });
  assert.equal(await node.take(), true);
  assert.deepEqual(node.written, ["0/200 256", "0/300 128"]);
  assert.deepEqual(node.steps, ["write", "wake", "write", "wake", "wake", "wake", "sendGossip"]);
  assert.deepEqual(node.taker.offered, {
    source: 1,
    offer: node.offer,
    hasExited: false,
    receivedLsn: "0/380",
    isSlow: false,
  });
});

test("one stream serves an interrupted WAL handover, and the standby gossips its progress", async () => {
  const node = new Standby(steadyCluster(), 0x100);
  node.during.write = () => {
    node.clock.nowMs += leaseMs / 10;
  };
  assert.equal(await node.take(), false);
  assert.deepEqual(node.taker.gossip(), { handedLsn: "0/2C0" });
  assert.equal(await node.take("0/2C0"), true);
  assert.deepEqual([node.streamsFrom, node.written], [["0/200"], ["0/200 192", "0/2C0 192"]]);
});

test("a small amount of WAL is fetched in pieces, as is a large amount if no stream can be opened", async () => {
  const node = new Standby(steadyCluster(), 0x100);
  node.read = () => Promise.reject(new Error("connection refused"));
  assert.equal(await node.take("0/300"), true);
  await node.take();
  await node.take();
  assert.deepEqual([node.streamsFrom, node.written], [["0/200"], ["0/300 128", "0/200 256", "0/300 128"]]);
});

test("a WAL handover ends without announcing a position if replay does not advance", async () => {
  const node = new Standby();
  assert.equal(await node.take(), true);
  assert(!node.steps.includes("sendGossip"));
});

test("a slow WAL handover is interrupted, so that the standby can report", async () => {
  const node = new Standby();
  node.during.write = () => {
    node.clock.nowMs += leaseMs / 10;
  };
  assert.equal(await node.take(), false);
  assert.deepEqual([node.taker.offered?.receivedLsn, node.taker.offered?.isSlow], ["0/300", true]);
});

test("a WAL handover writes no more WAL once a node has been chosen", async () => {
  const node = new Standby();
  node.during.write = () => node.cluster.promote(3, node.offer.token);
  assert.equal(await node.take(), false);
  assert.deepEqual(node.written, ["0/200 256"]);
});

const failures: Record<string, [(node: Standby) => unknown, RegExp]> = {
  "an agent that does not answer": [(node) => Object.assign(node, { answer: () => undefined }), /does not answer/],
  "a refusal": [(node) => Object.assign(node, { answer: () => null }), /cannot supply the WAL at 0\/200/],
  "a full volume": [(node) => Object.assign(node.during, { write: failWith(systemError("ENOSPC")) }), /ENOSPC/],
};
for (const [what, [cause, message]] of Object.entries(failures)) {
  test(`after ${what}, the WAL handover is logged as failed and tried again a little later`, async () => {
    const node = new Standby();
    cause(node);
    assert.equal(await node.take(), false);
    assert(node.log.has(message));
    const offered = () => node.taker.offered;
    assert.equal(offered(), null);
    node.clock.nowMs += leaseMs / 10;
    assert.equal(offered()?.isSlow, true);
  });
}

const ignored: Record<string, (node: Standby) => unknown> = {
  "from a peer that is not authenticated": (node) => Object.assign(node, { isAuthenticated: false }),
  "from an agent that has been silent for a lease": (node) => (node.clock.nowMs += leaseMs + 1),
  "by a standby that reads an archive": (node) => node.observe({ readsArchive: true }),
};
for (const [when, change] of Object.entries(ignored)) {
  test(`an offer is ignored ${when}`, async () => {
    const node = new Standby();
    await change(node);
    assert.equal(node.taker.offered, null);
  });
}
