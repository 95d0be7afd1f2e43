import assert from "node:assert/strict";
import { test } from "node:test";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { SuccessorKeeper } from "../../../../src/agent/server/successors.js";
import type { Successors } from "../../../../src/control/server/successors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import type { Status } from "../../../../src/raft/types.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { retag } from "../../control/leader-fixtures.js";
import { configOf, live, nodeContext, votersOf } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

/** Node 1 is the primary of three nodes, and has a logical slot. Its agent starts at time 0. */
class Primary {
  readonly cluster = steadyCluster();
  readonly clock = new SteppedClock();
  readonly peers = new GossipTable(1, nodeContext.leaseMs, this.clock.now);
  readonly readBarrier = { caughtUp: true };
  readonly sent: Successors[] = [];
  seen: Partial<ServerObservation> | null = { inRecovery: false, flushLsn: "0/200" };
  readonly keeper = new SuccessorKeeper({
    ...nodeContext,
    clock: this.clock,
    state: () => this.cluster.state,
    config: () => configOf(),
    gossip: this.peers.gossip,
    gossipTable: this.peers,
    readBarrier: this.readBarrier,
    serverStatus: live(() => ({ observation: this.seen as ServerObservation | null })),
    driver: { status: () => ({ config: votersOf(1, 2, 3) }) as Status },
    slots: { isCascaded: () => false },
    link: {
      setSuccessors: async (successors) => {
        this.sent.push(successors);
        return { isUsed: true, refused: [] };
      },
    },
  });

  /** Ticks after `ms`, when the given standbys have just gossiped that they have all WAL. */
  async tickAfter(ms: number, standbys: readonly number[]): Promise<void> {
    await this.clock.advance(ms);
    for (const id of standbys) this.peers.note(id, gossip(id, { token: this.cluster.first }));
    this.keeper.tick();
    await this.clock.advance(0);
  }
}

test("the primary tells its server which standbys logical replication waits for", async () => {
  const node = new Primary();
  await node.tickAfter(1000, [2, 3]);
  assert.deepEqual(node.sent, [{ members: [2, 3], forConsumers: 1, forPublishers: 1, switches: [] }]);
  assert.deepEqual(node.keeper.findings, []);
});

test("the primary lists its timeline switches again only when the promotions have changed", async () => {
  const node = new Primary();
  const { cluster } = node;
  const token = cluster.failover(1, cluster.first, 3, "0/180");
  await node.tickAfter(1000, [2, 3]);
  await node.tickAfter(1000, [2, 3]);
  const measured = { fromLsn: "0/180", endLsn: "0/190", transactions: 0 };
  cluster.apply({ type: "loss", token, lost: cluster.first, node: 1, ...measured });
  await node.tickAfter(1000, [2, 3]);
  assert.deepEqual(
    node.sent.map(({ switches }) => switches),
    [[], undefined, [{ lsn: "0/180", endLsn: "0/190" }]],
  );
});

test("the primary gossips the standbys that it has relied on lately, until another node is granted", async () => {
  const node = new Primary();
  assert.deepEqual(node.keeper.gossip(), {});
  await node.tickAfter(1000, [2, 3]);
  retag(node.cluster, 2, { nofailover: true });
  await node.tickAfter(10_000, [2, 3]);
  assert.deepEqual(node.keeper.gossip(), { reliedOn: [2, 3] });
  await node.tickAfter(1, [2, 3]);
  node.seen = null;
  await node.tickAfter(60_000, [2, 3]);
  assert.deepEqual(node.keeper.gossip(), { reliedOn: [3] });
  node.cluster.failover(3, node.cluster.first, 3, "0/200");
  await node.tickAfter(1000, [2, 3]);
  assert.deepEqual(node.keeper.gossip(), {});
});

test("the server keeps its last list unless it is the primary and its agent is up to date", async () => {
  const cases: Record<string, (node: Primary) => unknown> = {
    "the server has not been observed": (node) => Object.assign(node, { seen: null }),
    "the server is in recovery": (node) => Object.assign(node, { seen: { inRecovery: true, flushLsn: null } }),
    "another node has been promoted": ({ cluster }) => cluster.failover(2, cluster.first, 3, "0/200"),
    "the agent is behind the Raft log": (node) => Object.assign(node.readBarrier, { caughtUp: false }),
    "the agent has only just started listening": (node) => node.peers.listening(),
  };
  for (const [name, arrange] of Object.entries(cases)) {
    const node = new Primary();
    await node.clock.advance(1000);
    arrange(node);
    await node.tickAfter(0, []);
    assert.deepEqual(node.sent, [], name);
  }
});

test("a silent standby is dropped after 10 s, although its last gossip has all WAL", async () => {
  const node = new Primary();
  await node.tickAfter(1000, [2, 3]);
  await node.tickAfter(10_000, [2]);
  assert.deepEqual(node.sent.at(-1)?.members, [2, 3]);
  await node.tickAfter(1000, [2]);
  assert.deepEqual(node.sent.at(-1)?.members, [2]);
});

test("a warning that no standby is keeping up is withdrawn when the node stops being the primary", async () => {
  const node = new Primary();
  await node.tickAfter(1000, []);
  assert.match(JSON.stringify(node.keeper.findings), /no standby that can be promoted is keeping up/);
  node.cluster.begin();
  await node.tickAfter(1000, []);
  assert.deepEqual(node.keeper.findings, []);
});
