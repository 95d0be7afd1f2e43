import assert from "node:assert/strict";
import { test } from "node:test";
import { Promoter } from "../../../../src/agent/failover/promote.js";
import { Hooks } from "../../../../src/agent/server/hooks.js";
import { LeaseKeeper } from "../../../../src/agent/server/lease.js";
import { SyncStandbys } from "../../../../src/agent/server/sync-standbys.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { SyncList } from "../../../../src/control/state/durability.js";
import type { Token } from "../../../../src/control/values/token.js";
import { rejectingState, ServerError } from "../../../../src/postgres/errors.js";
import { unreachable } from "../../../../src/postgres/observe/observe.js";
import { type Cluster, gossip, newCluster, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { FakeSupervisor } from "../fakes.js";
import { failWith, hang, ScriptedNode } from "./scripted-node.js";

const fork = { timeline: 3, forkLsn: "0/200" };
const list: SyncList = { members: [1, 3], acks: 1 };
const endOfRecovery = ["hold connections", "take over", "record", "promote"];
const opening = ["marker", "open", "wake clients", "opened"];

/** A failover has begun. The leader confirms each renewal after 1 ms. */
class Candidate extends ScriptedNode {
  readonly supervisor = new FakeSupervisor();
  readonly parent: Token | null;
  readonly token: Token;
  readonly lease: LeaseKeeper;
  readonly hooks: Hooks;
  readonly syncList: SyncStandbys;
  readonly promoter: Promoter;
  readonly gossipTable = { newestTimeline: 2 };
  readonly heard = new Map<number, Heard>();
  /** The timeline above which the server was last told to number its own. */
  promotedAbove: number | undefined;
  /** Reports that the server's promotion has advanced. */
  advance: (() => void) | undefined;
  isConfirmed = true;
  unfit: string | null = null;
  veto: string | null = null;
  adoptedAt: string | null = null;

  constructor(cluster: Cluster, selfId: number) {
    super(cluster, selfId);
    this.parent = cluster.state.current;
    this.token = cluster.begin();
    this.seen = { ...this.seen, markerToken: this.parent };
    const { context, supervisor, record, serverMonitor } = this;
    const reconciler = {
      unfit: () => this.unfit,
      onPassDue: () => void this.step("next pass"),
      propose: async (command: Parameters<typeof context.submit>[0]) => void (await context.submit(command)),
    };
    const link = {
      stamp: supervisor.link.stamp,
      token: supervisor.link.token,
      renew: supervisor.link.renew,
      expire: () => this.step("expire").then(supervisor.link.expire),
      allowRepair: () => void this.step("allow repair"),
      open: async (token: Token) => {
        await this.step("open");
        return supervisor.word().remainingMs > 0 ? supervisor.link.open(token) : supervisor.word();
      },
    };
    const sendToLeader = ({ token, stampNs }: { token: Token; stampNs: string }) => {
      if (this.isConfirmed) this.clock.after(1, () => this.lease.confirmed(token, stampNs));
      return true;
    };
    const server = {
      setSyncList: (_list: SyncList, _deadlineMs: number, onProgress?: () => void) => {
        this.advance = onProgress;
        return this.step("list").then(() => undefined);
      },
      writeMarker: () => this.step("marker"),
      promote: async (
        _deadlineMs: number,
        _parentTimeline?: number | null,
        newestTimeline?: number,
        onProgress?: () => void,
      ) => {
        this.advance = onProgress;
        this.promotedAbove = newestTimeline;
        await this.step("promote");
        return fork;
      },
      writeRecord: hang,
      isFlushedBy: hang,
    };
    this.lease = new LeaseKeeper({ ...context, link, unfit: reconciler.unfit, outbox: { sendToLeader } });
    this.hooks = new Hooks({ ...context, runHook: () => this.step("hook").then(() => this.veto) });
    this.syncList = new SyncStandbys(server, this.clock);
    this.promoter = new Promoter({
      ...context,
      server,
      link,
      lease: this.lease,
      hooks: this.hooks,
      gossipTable: this.gossipTable,
      gossip: this.heard,
      store: { readFile: async () => this.adoptedAt },
      connectionHold: { promoting: () => void this.step("hold connections") },
      slots: { maintain: () => this.step("dismiss standbys") },
      retention: { takeOver: () => this.step("take over"), beforeSwitchover: hang },
      record,
      serverMonitor,
      syncList: this.syncList,
      wakeClients: () => void this.step("wake clients"),
      ...reconciler,
    });
  }

  grant(holder = this.context.selfId): this {
    this.cluster.promote(holder, this.parent);
    this.cluster.grant();
    return this;
  }

  withHook(): this {
    this.settings = { prePromote: "fence-old-primary" };
    return this;
  }

  /** Performs the action, and returns its steps. */
  async promote(): Promise<string[]> {
    const { token, parent } = this;
    const wanted = this.cluster.state.durability.mode === "quorum" ? list : null;
    await this.observe();
    this.steps.length = 0;
    await this.clock.finish(this.promoter.promote({ type: "promote", token, parent, list: wanted, text: "" }));
    return [...this.steps];
  }

  /** Completes an asynchronous promotion, except that `opened` is not committed. */
  async open(): Promise<this> {
    await this.promote();
    assert.ok(this.supervisor.writable);
    await this.observe({ inRecovery: false, timeline: fork.timeline, markerToken: this.token });
    return this;
  }

  passTime(ms: number): void {
    this.clock.nowMs += ms;
    this.supervisor.nowMs += ms;
  }
}

const granted = (cluster: Cluster = steadyCluster()) => new Candidate(cluster, 2).grant();
const notDone = () => new ServerError("PROMOTION_NOT_DONE", "still in recovery");
const wraparound = () => new ServerError("SERVER_STATEMENT", "not accepting commands", { sqlState: "54000" });

/** Fails the first time only. */
function failOnce(error: Error): () => void {
  const errors = [error];
  return () => {
    if (errors.pop()) throw error;
  };
}

// Tests invariant promotion-in-order and invariant timeline-is-new.
test("a granted standby records its promotion, leaves recovery, writes its marker and opens", async () => {
  const node = granted();
  node.gossipTable.newestTimeline = 5;
  assert.deepEqual(await node.promote(), [...endOfRecovery, ...opening]);
  assert.deepEqual(node.submitted, [{ type: "opened", token: node.token, ...fork }]);
  assert.equal(node.promotedAbove, 5);
  assert.ok(node.supervisor.writable);
});

test("a node is not promoted under a token that was granted to another node", async () => {
  const node = new Candidate(steadyCluster(), 2).grant(3);
  node.isConfirmed = false;
  assert.equal((await node.promote()).includes("promote"), false);
});

test("a re-elected primary is not promoted under its earlier grant", async () => {
  const node = new Candidate(steadyCluster(), 1);
  node.cluster.promote(1, node.parent);
  node.isConfirmed = false;
  assert.equal((await node.promote()).includes("promote"), false);
});

for (const [when, step, steps] of [
  ["pre_promote runs", "hook", ["hook"]],
  ["the promotion is recorded", "record", ["hook", "hold connections", "take over", "record"]],
  ["the server leaves recovery", "promote", ["hook", ...endOfRecovery]],
  ["the marker is written", "marker", ["hook", ...endOfRecovery, "marker", "marked"]],
] as const) {
  test(`a promotion goes no further if another failover begins while ${when}`, async () => {
    const node = granted().withHook();
    node.during[step] = () => node.cluster.begin();
    assert.deepEqual(await node.promote(), steps);
  });
}

for (const [when, step, steps] of [
  ["pre_promote runs", "hook", ["hook"]],
  ["the list is set", "list", ["hook", "list"]],
  ["the server leaves recovery", "promote", ["hook", "list", ...endOfRecovery]],
] as const) {
  test(`in quorum mode, a promotion goes no further if the lease expires while ${when}`, async () => {
    const node = granted(quorumCluster()).withHook();
    node.during[step] = () => node.passTime(1000);
    assert.deepEqual(await node.promote(), steps);
  });
}

test("if the supervisor refuses to enable writes, only the switch point is reported", async () => {
  const node = granted();
  node.during.open = () => node.passTime(1000);
  await node.promote();
  assert.deepEqual(node.submitted, [{ type: "marked", token: node.token, ...fork }]);
});

test("a slow promotion is awaited for as long as the token is current", async () => {
  const node = granted();
  node.during.promote = failOnce(notDone());
  assert.deepEqual(await node.promote(), [...endOfRecovery, "promote", ...opening]);
});

test("a promotion is reported as a wait for half a lease after it has advanced, and not once the server is open", async () => {
  const node = granted();
  const waits: Array<boolean | undefined> = [];
  node.during.marker = () => {
    waits.push(node.promoter.wait?.isAdvancing);
    node.advance?.();
    for (const ms of [node.cluster.state.leaseMs / 2, 1]) {
      node.passTime(ms);
      waits.push(node.promoter.wait?.isAdvancing);
    }
    node.advance?.();
  };
  await node.open();
  assert.deepEqual([waits, node.promoter.wait], [[undefined, true, undefined], null]);
});

test("a promotion whose synchronous list is late is reported as a wait only if the checkpointer advances", async () => {
  for (const isAdvancing of [true, undefined]) {
    const node = granted(quorumCluster());
    node.during.list = () => {
      if (isAdvancing) node.advance?.();
      throw new ServerError("SYNC_LIST_NOT_PROVEN", "not read");
    };
    await assert.rejects(node.promote(), /not read/);
    node.promoter.stepFailed();
    assert.equal(node.promoter.wait?.isAdvancing, isAdvancing);
  }
});

test("a late answer fails a promotion only if that has never advanced", async () => {
  const late = () => failOnce(new ServerError("SERVER_DEADLINE", "no answer"));
  const stuck = granted();
  stuck.during.promote = late();
  await assert.rejects(stuck.promote(), /no answer/);

  const slow = granted();
  const answer = late();
  slow.during.promote = () => {
    slow.advance?.();
    answer();
  };
  assert.deepEqual(await slow.promote(), [...endOfRecovery, "promote", ...opening]);
});

test("a slow promotion fails once its token is replaced", async () => {
  const node = granted();
  node.during.promote = () => {
    node.during.promote = undefined;
    node.cluster.begin();
    throw notDone();
  };
  await assert.rejects(node.promote(), /still in recovery/);
  assert.deepEqual(node.steps, endOfRecovery);
});

test("any other error from the server fails the promotion", async () => {
  const node = granted();
  node.during.promote = failOnce(new ServerError("SERVER_UNREACHABLE", "connection refused"));
  await assert.rejects(node.promote(), /connection refused/);
  assert.deepEqual(node.steps, endOfRecovery);
});

test("pre_promote is not run without a lease", async () => {
  const node = granted().withHook();
  node.isConfirmed = false;
  assert.deepEqual(await node.promote(), []);
  assert.ok(node.log.has("waiting for the lease"));
});

test("the server leaves recovery only after pre_promote has succeeded", async () => {
  assert.deepEqual(await granted().withHook().promote(), ["hook", ...endOfRecovery, ...opening]);
});

test("pre_promote is not repeated when a later step is retried", async () => {
  const node = granted(quorumCluster()).withHook();
  node.during.list = failOnce(new Error("not proven"));
  await assert.rejects(node.promote(), /not proven/);
  assert.deepEqual(await node.promote(), ["list", ...endOfRecovery, "marker", "marked"]);
});

test("after a veto, the token is renounced and the lease expired before it is released", async () => {
  const node = granted().withHook();
  node.veto = "exited with status 1: password=secret";
  assert.deepEqual(await node.promote(), ["hook", "record", "expire", "release"]);
  assert.deepEqual([node.record.promotedUnder, node.lease.token], [node.token, null]);
  assert.doesNotMatch(JSON.stringify(node.submitted), /secret/);
});

test("a canceled pre_promote neither approves nor vetoes, even if the lease has been renewed since", async () => {
  const node = granted().withHook();
  const condition = { inRecovery: true, isServerGone: false, isAgentNew: false, wasStandby: () => true };
  node.during.hook = () => node.hooks.observe({ ...condition, lease: null, lastToken: () => null });
  assert.deepEqual(await node.promote(), ["hook"]);
  node.during.hook = undefined;
  assert.deepEqual(await node.promote(), ["hook", ...endOfRecovery, ...opening]);
});

for (const [when, change, isReported] of [
  ["while the promotion can continue", () => undefined, true],
  ["once the lease has expired", (node: Candidate) => node.passTime(1000), false],
  ["by an unhealthy node", (node: Candidate) => Object.assign(node, { unfit: "commits hang" }), false],
] as const) {
  test(`the wait for pre_promote is ${isReported ? "" : "not "}reported ${when}`, async () => {
    const node = granted().withHook();
    const waits: unknown[] = [];
    node.during.hook = () => {
      change(node);
      waits.push(node.promoter.wait?.token);
    };
    await node.promote();
    assert.deepEqual(waits, [isReported ? node.token : undefined]);
  });
}

test("in quorum mode, the list is set before the server leaves recovery, and the server stays closed", async () => {
  const node = granted(quorumCluster());
  assert.deepEqual(await node.promote(), ["list", ...endOfRecovery, "marker", "marked"]);
  assert.equal(node.supervisor.writable, false);
  assert.equal(node.log.has("pre_promote"), false);
});

test("a standby with its list in force leaves recovery without waiting for the lease", async () => {
  const node = granted(quorumCluster());
  await node.syncList.set(list, 0);
  node.isConfirmed = false;
  assert.deepEqual(await node.promote(), endOfRecovery);
});

test("a list that is in force is not set again after pre_promote", async () => {
  const node = granted(quorumCluster()).withHook();
  await node.syncList.set(list, 0);
  assert.deepEqual(await node.promote(), ["hook", ...endOfRecovery, "marker", "marked"]);
});

test("a server that rejects connections is promoted first, and gets no marker until its list is set", async () => {
  const node = granted(quorumCluster());
  await node.record.savePointedAt(node.parent as Token);
  await node.observe({ ...unreachable("starting up", rejectingState), inRecovery: true, timeline: 2 });
  assert.deepEqual(node.serverMonitor.last?.markerToken, node.parent);
  assert.deepEqual(await node.promote(), [...endOfRecovery, "next pass"]);
});

test("an agent that finds its server open in the steady phase only renews the lease", async () => {
  const node = await granted().open();
  node.cluster.opened(fork.timeline, fork.forkLsn);
  node.lease.forget();
  assert.deepEqual(await node.promote(), []);
  assert.deepEqual(node.lease.token, node.token);
});

test("an open primary proposes opened again until it is committed", async () => {
  const node = await granted().open();
  assert.deepEqual(await node.promote(), ["promote", ...opening]);
});

test("a primary whose lease was closed reopens without repeating the steps of a promotion", async () => {
  const node = new Candidate(steadyCluster(), 1).grant().withHook();
  await node.open();
  assert.ok(node.steps.includes("dismiss standbys"));
  node.cluster.opened(fork.timeline, fork.forkLsn);
  await node.lease.expire();
  node.lease.renew();
  assert.deepEqual(await node.promote(), ["promote", ...opening]);
  assert.ok(node.supervisor.writable);
  assert.equal(node.promotedAbove, 1, "the server keeps its timeline");
});

test("pre_promote is not run for a server that is already out of recovery", async () => {
  const node = granted(newCluster()).withHook();
  await node.observe({ inRecovery: false });
  assert.deepEqual(await node.promote(), ["record", "promote", ...opening]);
});

test("a blocked marker is reported as a wait, and may be repaired", async () => {
  const node = granted();
  node.during.marker = failWith(wraparound());
  assert.deepEqual(await node.promote(), [...endOfRecovery, "marker", "allow repair"]);
  assert.match(node.promoter.wait?.reason ?? "", /wraparound/);
});

test("on an open primary, a blocked marker is an ordinary error", async () => {
  const node = await granted().open();
  node.during.marker = failWith(wraparound());
  await assert.rejects(node.promoter.mark(node.token, node.parent), /not accepting commands/);
  assert.equal(node.promoter.wait, null);
});

test("a timeline heard during a failover is recorded only after it", async () => {
  const node = granted();
  node.gossipTable.newestTimeline = 5;
  await node.promoter.noteTimeline();
  assert.deepEqual(node.steps, []);
  node.cluster.opened(fork.timeline, fork.forkLsn);
  await node.promoter.noteTimeline();
  assert.equal(node.record.newestTimeline, 5);
});

test("a server is not adopted unless prepare recorded where its WAL ended", async () => {
  for (const adoptedAt of [null, ""]) {
    const node = Object.assign(new Candidate(newCluster(), 1), { adoptedAt });
    assert.equal(await node.promoter.adopt(node.token), false);
    assert.deepEqual(node.submitted, []);
  }
});

for (const [behavior, refusal, flags, isLogged] of [
  ["an adopted server proposes itself as the first primary", null, [true], false],
  ["an adoption that is refused for another reason is logged", "wrong-phase", [true], true],
] as const) {
  test(behavior, async () => {
    const node = Object.assign(new Candidate(newCluster(), 1), { adoptedAt: "0/80" });
    if (refusal !== null) node.outcomes.push({ ok: false, code: refusal, message: "refused" });
    assert.equal(await node.promoter.adopt(node.token), true);
    assert.deepEqual(
      node.submitted.map((command) => command.type === "promote" && [command.node, command.lsn, command.adopted]),
      flags.map((adopted) => [1, "0/80", adopted]),
    );
    assert.equal(node.log.has("could not adopt"), isLogged);
  });
}

for (const [behavior, role, flags] of [
  ["a promotion records that its agent has heard from the previous primary", "primary", [true]],
  ["a previous primary that was only seen in recovery is not recorded", "standby", [undefined]],
] as const) {
  test(behavior, async () => {
    const node = granted();
    node.heard.set(1, hear(gossip(1, { role, token: node.parent, writeLsn: "0/200" }), 1, node.heard, 0));
    await node.promote();
    assert.deepEqual(
      node.submitted.map((command) => command.type === "opened" && command.sawParent),
      flags,
    );
  });
}
