import assert from "node:assert/strict";
import { test } from "node:test";
import { Scheduler } from "../../../../src/agent/runtime/scheduler.js";
import { VolumeMonitor } from "../../../../src/agent/server/volumes.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { VolumeObservation, VolumeRecord } from "../../../../src/control/server/volumes/condition.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { retag } from "../../control/leader-fixtures.js";
import { configOf, live, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const directory = { inode: "2", bornMs: 1000 };
const mounted: VolumeObservation = {
  id: "7",
  path: "/cold",
  directory,
  holdsData: true,
  isCreatable: false,
  space: null,
};
const unmounted: VolumeObservation = { ...mounted, directory: null, holdsData: false, isCreatable: true };
const lacking = { missingVolumes: ["7"] };

/** Standby b of the nodes a, b and c. */
class Node {
  readonly cluster = steadyCluster();
  readonly clock = new SteppedClock();
  readonly heard = new Map<number, { receivedAtMs: number; gossip: Gossip }>();
  observe = async (): Promise<VolumeObservation[]> => [mounted];
  fixed: VolumeObservation[] = [];
  stored: readonly VolumeRecord[] = [];
  monitor = this.#newMonitor();

  async start(standsInFor?: "rejoin"): Promise<this> {
    this.monitor = this.#newMonitor(standsInFor);
    await this.clock.finish(this.monitor.load());
    return this;
  }

  async run(seconds: number, seen?: VolumeObservation): Promise<void> {
    if (seen !== undefined) this.observe = async () => [seen];
    for (let second = 0; second < seconds; second += 1) {
      this.monitor.tick();
      await this.clock.advance(1000);
    }
  }

  hear(id: number, reported: Partial<Gossip>): void {
    this.heard.set(id, { receivedAtMs: this.clock.now(), gossip: gossip(id, reported) });
  }

  #newMonitor(standsInFor?: "rejoin"): VolumeMonitor {
    return new VolumeMonitor({
      periodic: new Scheduler(() => 0),
      ...nodeContext,
      selfId: 2,
      selfName: "b",
      clock: this.clock,
      gossip: this.heard,
      config: () => configOf(standsInFor && { standsInFor }),
      state: () => this.cluster.state,
      loop: live(() => ({ activeMs: this.clock.now() })),
      serverStatus: { observation: { inRecovery: true } },
      onIncomplete: () => undefined,
      volumeProbes: {
        observe: async () => ({ fixed: this.fixed, tablespaces: await this.observe() }),
        serverStartMs: async () => 2000,
        readRecords: async () => this.stored,
        writeRecords: async (records) => {
          this.stored = records;
        },
      },
    });
  }
}

async function withoutVolume(): Promise<Node> {
  const node = await new Node().start();
  await node.run(4, unmounted);
  return node;
}

test("a node that loses a tablespace refuses promotion at once, and publishes the tags after two seconds", async () => {
  const node = await new Node().start();
  assert.deepEqual([node.monitor.whyNotPromotable(), node.monitor.findings, node.monitor.gossip()], [null, [], {}]);
  await node.run(1, unmounted);
  assert.match(node.monitor.whyNotPromotable() ?? "", /^tablespace 7 \("\/cold"\) is missing/);
  assert.deepEqual([node.monitor.gossip(), node.monitor.needsTags], [lacking, false]);
  await node.run(3);
  assert.equal(node.monitor.needsTags, true);
  const [finding] = node.monitor.findings;
  assert.deepEqual([finding?.level, finding?.blocks], ["error", ["promotion"]]);
  assert.match(finding?.fix ?? "", /pg_replica reinit b/);
});

test("a tablespace whose link is about to be dropped raises no alarm", async () => {
  const node = await new Node().start();
  const polls = [[unmounted], []];
  node.observe = async () => polls.shift() ?? [];
  node.monitor.tick();
  await node.clock.advance(100);
  assert.deepEqual(node.monitor.findings, []);
  await node.clock.advance(500);
  assert.deepEqual([node.monitor.findings, node.stored], [[], []]);
});

test("a tablespace that every node lacks is an error, but disqualifies no node until one has it again", async () => {
  const node = await withoutVolume();
  node.hear(1, lacking);
  assert.equal(node.monitor.isIncomplete, true, "c has not been heard from");
  node.hear(3, lacking);
  const { monitor } = node;
  assert.deepEqual([monitor.isIncomplete, monitor.needsTags, monitor.reasonToLeave()], [false, false, null]);
  assert.match(monitor.whyNoRejoin() ?? "", /would fill its mount point/);
  assert.deepEqual([monitor.findings[0]?.level, monitor.findings[0]?.blocks], ["error", []]);
  node.hear(3, {});
  assert.deepEqual(monitor.reasonToLeave()?.successors, [3]);
});

test("a missing tablespace without permanent data is only a warning", async () => {
  const node = new Node();
  node.observe = async () => [{ ...mounted, holdsData: false }];
  await node.start();
  await node.run(4, unmounted);
  assert.deepEqual([node.monitor.whyNotPromotable(), node.monitor.findings[0]?.level], [null, "warning"]);
});

test("accepting data loss lifts the refusal for one election, unless a complete standby is running", async () => {
  const node = await withoutVolume();
  node.cluster.begin({ reason: "operator", allowDataLoss: true });
  node.hear(3, {});
  await node.run(1);
  assert.equal(node.monitor.needsTags, true);
  node.hear(3, lacking);
  await node.run(1);
  node.cluster.promote(2, node.cluster.first);
  assert.deepEqual([node.monitor.whyNotPromotable(), node.monitor.needsTags], [null, false]);
  node.cluster.begin();
  assert.notEqual(node.monitor.whyNotPromotable(), null);
});

test("a standby is cloned again only when its volume is back, also after a restart", async () => {
  const node = await withoutVolume();
  retag(node.cluster, 2, { nofailover: true });
  assert.equal(node.monitor.whyReclone(), null);
  assert.match(node.monitor.whyNoRejoin() ?? "", /would fill its mount point/);
  node.observe = async () => [mounted];
  await node.start();
  node.hear(1, {});
  assert.match(node.monitor.whyReclone() ?? "", /may lack changes/);
  assert.equal(node.monitor.needsTags, true);
  node.hear(1, lacking);
  assert.equal(node.monitor.whyReclone(), null);
});

test("a standby does not rejoin from a primary that lacks a tablespace which it has", async () => {
  const node = await new Node().start();
  assert.match(node.monitor.whyNoRejoin() ?? "", /has not reported its volumes/);
  node.hear(1, {});
  assert.equal(node.monitor.whyNoRejoin(), null);
  node.hear(1, lacking);
  assert.match(node.monitor.whyNoRejoin() ?? "", /may have the last copy/);
});

test("a vote-only agent gossips the recorded state of the volumes without checking them", async () => {
  const node = await withoutVolume();
  node.observe = async () => [mounted];
  await node.start("rejoin");
  assert.deepEqual(node.monitor.gossip(), lacking);
  assert.equal(node.stored[0]?.condition, "exposed");
});

test("an agent that detaches its server forgets a lost WAL volume, but not a lost tablespace", async () => {
  const node = await withoutVolume();
  node.fixed = [{ ...unmounted, id: "pg_wal" }];
  await node.run(2);
  assert.deepEqual(node.monitor.gossip(), { missingVolumes: ["pg_wal", "7"] });
  node.monitor.serverDetached();
  assert.deepEqual(node.monitor.gossip(), lacking);
});

test("a hung volume delays the start only briefly, and is reported after the unresponsive timeout", async () => {
  const node = new Node();
  node.observe = () => new Promise(() => undefined);
  await node.start();
  await node.run(12);
  assert.equal(node.monitor.findings.length, 0);
  await node.run(2);
  assert.match(node.monitor.findings[0]?.problem ?? "", /does not respond/);
});
