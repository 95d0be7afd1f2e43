import assert from "node:assert/strict";
import { test } from "node:test";
import { Upstream } from "../../../../src/agent/failover/follow.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import type { Token } from "../../../../src/control/values/token.js";
import { formatToken } from "../../../../src/control/values/token.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { unreachable } from "../../../../src/postgres/observe/observe.js";
import type { FollowTarget } from "../../../../src/postgres/replication/follow.js";
import { receiverConninfo } from "../../../../src/postgres/replication/follow.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { repairOf } from "../../control/server/stalls/samples.js";
import { current, standbyCluster } from "../../control/standby-cluster/builders.js";
import { failWith, ScriptedNode, systemError } from "./scripted-node.js";

const streaming = { receiver: { status: "streaming", latestEndLsn: null }, replayDone: false };
/** A server that rejects connections shows only what is in its files. */
const rejecting = { ...unreachable("starting up"), rejecting: true, primaryConninfo: "host=a", replayLsn: "0/200" };

/** Node 2, at 0/200. */
class Standby extends ScriptedNode {
  readonly upstream: Upstream;
  /** The settings that the server was given. */
  readonly targets: Array<FollowTarget | null> = [];
  addresses: string[] | null = ["10.0.0.1"];
  /** The start of the primary's WAL. */
  oldestLsn: Lsn = "0/10";

  constructor(cluster: Cluster, pointedAt: Token = current(cluster)) {
    super(cluster, 2, { pointedAt: formatToken(pointedAt) });
    const follow = async (target: FollowTarget | null) => {
      await this.step("point");
      this.targets.push(target);
      if (target === null) return;
      this.seen = { ...this.seen, primaryConninfo: receiverConninfo(target), primarySlotName: target.slotName };
    };
    const options = {
      ...this.context,
      server: { follow, followViaConfigFile: follow },
      hooks: { roleChanged: () => void this.step("hook") },
      network: { addressesOf: async () => this.addresses },
      gossipTable: { oldestLsn: () => this.oldestLsn },
    };
    this.upstream = new Upstream({ ...options, record: this.record, serverMonitor: this.serverMonitor });
  }

  /** Observes the server, and returns the settings that `keep` then gives it. */
  async keep(change: Partial<ServerObservation> = {}): Promise<Array<FollowTarget | null>> {
    await this.observe(change);
    this.targets.length = 0;
    await this.upstream.keep();
    return this.targets.splice(0);
  }

  /** Makes node 3 the primary. */
  failOver(): Token {
    return this.cluster.failover(3, current(this.cluster), 3, "0/200");
  }
}

/** A standby that was pointed at node 1, and has been seen with those settings. It does not stream yet. */
async function following(): Promise<Standby> {
  const node = new Standby(steadyCluster());
  await node.observe();
  await node.upstream.follow(current(node.cluster), "host=a");
  await node.keep();
  node.steps.length = 0;
  return node;
}

test("a new upstream is recorded before the server is pointed at it, and the hook runs last", async () => {
  const node = await following();
  assert.equal(node.upstream.name, "a");
  const token = node.failOver();
  await node.upstream.follow(token, "host=c");
  assert.deepEqual(node.steps, ["record", "point", "hook"]);
  assert.equal(node.upstream.name, "c");
  assert.deepEqual(node.upstream.token, token, "although the last poll still shows the old slot");
});

test("a restarted server is pointed at the same primary without a new record or a role change", async () => {
  const node = new Standby(steadyCluster());
  await node.observe();
  assert.equal(node.upstream.name, undefined);
  await node.upstream.follow(current(node.cluster), "host=a");
  assert.deepEqual(node.steps, ["point"]);
});

test("a change of upstream depends on the receive position only while the old primary can still send WAL", async () => {
  for (const [change, receivedLsn] of [
    [{}, "0/200"],
    [{ primaryConninfo: "" }, undefined],
  ] as const) {
    const node = await following();
    await node.observe(change);
    await node.upstream.follow(node.failOver(), "host=c");
    assert.equal(node.targets[0]?.receivedLsn, receivedLsn);
  }
});

test("the old upstream is recorded again only if the server was certainly not pointed at the new one", async () => {
  for (const [error, isRestored] of [
    [new ServerError("NOT_POINTED", "received more WAL"), true],
    [new ServerError("SERVER_STATE", "the reload was not confirmed"), false],
    [systemError("ECONNRESET"), false],
  ] as const) {
    const node = await following();
    const [old, token] = [current(node.cluster), node.failOver()];
    node.during.point = failWith(error);
    await assert.rejects(node.upstream.follow(token, "host=c"), error);
    assert.deepEqual(node.record.pointedAt, isRestored ? old : token, error.message);
    assert.ok(!node.steps.includes("hook"));
  }
});

test("an address is looked up only for a single host name", async () => {
  for (const [dsn, addresses] of [
    ["host=a", ["10.0.0.1"]],
    ["host=a hostaddr=10.0.0.9", []],
    ["host=a,b", []],
    ["host=/run/postgresql", []],
    ["port=5433", []],
  ] as const) {
    const node = new Standby(steadyCluster());
    await node.upstream.follow(current(node.cluster), dsn);
    assert.deepEqual(node.targets[0]?.addresses, addresses, dsn);
  }
});

test("a server whose position is unknown is given neither switch points nor the archive", async () => {
  const node = await following();
  node.oldestLsn = "0/900";
  await node.observe({ ...rejecting, replayLsn: null });
  await node.upstream.follow(node.failOver(), "host=c");
  assert.deepEqual([node.targets[0]?.forks, node.targets[0]?.archive], [[], false]);
});

for (const [name, change, isPointed] of [
  ["is given its primary's new address", () => undefined, true],
  ["is not pointed at a primary that has been replaced", (node: Standby) => node.failOver(), false],
  ["is not pointed at its primary during a failover", (node: Standby) => node.cluster.begin(), false],
] as const) {
  test(`a standby that receives no WAL ${name}`, async () => {
    const node = await following();
    node.addresses = ["10.0.0.2"];
    change(node);
    assert.equal((await node.keep()).length, isPointed ? 1 : 0);
    assert.deepEqual(node.log.lines, []);
  });
}

test("the upstream of a server in a standby cluster is left alone", async () => {
  const node = new Standby(standbyCluster());
  assert.deepEqual(await node.keep({ primaryConninfo: "host=a" }), []);
});

test("a restarted agent leaves the settings alone while the primary's name cannot be resolved", async () => {
  const node = new Standby(steadyCluster());
  node.addresses = null;
  assert.deepEqual(await node.keep({ primaryConninfo: "host=a hostaddr=10.0.0.1" }), []);
});

test("settings that were edited by hand are restored with a warning, and intact ones are not rewritten", async () => {
  const node = await following();
  assert.deepEqual(await node.keep(), []);
  assert.equal((await node.keep({ primarySlotName: "other" })).length, 1);
  assert.ok(node.log.has("changed outside pg_replica"));
});

test("the settings of a server that rejects connections are not taken to be wrong", async () => {
  const node = await following();
  node.oldestLsn = "0/900";
  assert.deepEqual(await node.keep(rejecting), []);
});

test("the archive is enabled once for WAL that the primary has removed, and not kept for the next primary", async () => {
  const node = await following();
  node.oldestLsn = "0/900";
  assert.equal((await node.keep())[0]?.archive, true);
  assert.deepEqual(await node.keep({ readsArchive: true }), []);
  node.oldestLsn = "0/10";
  await node.upstream.follow(node.failOver(), "host=c");
  assert.equal(node.targets[0]?.archive, false);
});

test("the archive is enabled for WAL that a new primary has removed before that primary opens, and only then", async () => {
  const node = await following();
  const { cluster } = node;
  const parent = current(cluster);
  cluster.begin();
  const token = cluster.promote(3, parent);
  cluster.grant();
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/A00" });
  await node.observe({ primaryConninfo: "" });
  await node.upstream.follow(token, "host=c");
  node.addresses = ["10.0.0.2"];
  assert.deepEqual(await node.keep(), []);
  node.oldestLsn = "0/900";
  assert.equal((await node.keep())[0]?.archive, true);
  assert.equal((await node.keep({ ...streaming, readsArchive: true }))[0]?.archive, false);
});

function lacksWal({ upstream, serverMonitor }: Standby): boolean {
  const { replayDone = false, receiver = null, waitsForArchive = false } = serverMonitor.last ?? {};
  const times = { walRemovedForMs: upstream.walRemovedForMs(), standsStillForMs: serverMonitor.standsStillForMs };
  return (
    repairOf({}, { ...times, replayDone, waitsForArchive, hasReceiver: receiver !== null })?.cause === "removed-wal"
  );
}

const never = Number.POSITIVE_INFINITY;
const starting = { status: "starting", latestEndLsn: null };

for (const [name, change, afterSeconds] of [
  ["gives up after 5 s if it has replayed all its WAL", {}, 5],
  ["gives up after 5 s if its receiver keeps trying", { replayDone: false, receiver: starting }, 5],
  ["gives up after a minute if its restore_command does not return", { replayDone: false, waitsForArchive: true }, 60],
  ["does not give up while its replay is held up", { replayDone: false }, never],
  ["does not give up while it streams", streaming, never],
  ["does not give up while it has no upstream", { primaryConninfo: "" }, never],
  ["does not give up once the archive has supplied it", { replayLsn: "0/900" }, never],
] as const) {
  test(`a standby whose primary has removed the next WAL ${name}`, async () => {
    const node = await following();
    node.oldestLsn = "0/900";
    await node.observe(change);
    for (const seconds of [0, 5, 6, 60, 61, 3600]) {
      node.clock.nowMs = seconds * 1000;
      assert.equal(lacksWal(node), seconds > afterSeconds, `after ${seconds} s`);
    }
  });
}

test("a standby that has long been idle still gets 5 s to resume streaming", async () => {
  const node = await following();
  node.oldestLsn = "0/900";
  assert.equal(lacksWal(node), false);
  await node.observe(streaming);
  await node.clock.advance(60_000);
  assert.equal(lacksWal(node), false);
  await node.observe({ receiver: null, replayDone: true });
  assert.equal(lacksWal(node), false);
  await node.clock.advance(5001);
  assert.equal(lacksWal(node), true);
});

test("a repeated change of upstream still depends on the receive position", async () => {
  const node = await following();
  const [old, token] = [current(node.cluster), node.failOver()];
  node.during.point = failWith(systemError("ECONNRESET"));
  await assert.rejects(node.upstream.follow(token, "host=c"), { code: "ECONNRESET" });
  node.during.point = failWith(new ServerError("NOT_POINTED", "received more WAL"));
  await assert.rejects(node.upstream.follow(token, "host=c"), { code: "NOT_POINTED" });
  assert.deepEqual(node.record.pointedAt, old);
  await node.record.savePointedAt(token);
  node.during.point = undefined;
  await node.upstream.follow(token, "host=c");
  assert.equal(node.targets[0]?.receivedLsn, "0/200");
});

test("a server that uses a newer primary's slot than the record names does not count as following it", async () => {
  const before = await following();
  const [old, token] = [current(before.cluster), before.failOver()];
  await before.upstream.follow(token, "host=c");
  const node = new Standby(before.cluster, old);
  await node.observe(before.seen);
  assert.deepEqual(node.upstream.token, old);
  await node.upstream.follow(token, "host=c");
  assert.deepEqual(node.steps, ["record", "point", "hook"]);
});
