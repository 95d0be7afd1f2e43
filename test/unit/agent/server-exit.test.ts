import assert from "node:assert/strict";
import { test } from "node:test";
import { controlMachine } from "../../../src/agent/consensus/state-machine.js";
import { handleServerExit, type ServerExitOptions } from "../../../src/agent/server-exit.js";
import type { Lsn } from "../../../src/control/values/lsn.js";
import type { Token } from "../../../src/control/values/token.js";
import { steadyCluster } from "../control/fixtures.js";
import { failWith, hang, ScriptedNode } from "./failover/scripted-node.js";
import { bodyOfType } from "./fakes.js";
import { SteppedClock } from "./stepped-clock.js";

/** Returns for how many seconds the agent outlives a crashed server that has a time limit of 300 s. */
async function secondsOutlived(isAwaitedAt: (seconds: number) => boolean, progressAtMs = 0): Promise<number> {
  const clock = new SteppedClock();
  const components = {
    clock,
    postmaster: { hasCrashed: () => true, hasDataDirectory: () => true },
    startBlocker: { isWritten: false },
    serverStatus: { rejoining: false },
    driver: { state: controlMachine.empty, status: () => ({ role: "follower" }) },
    lease: { token: null },
    inPlace: { isReplacedIfSilent: false },
    leaseMs: () => 1000,
    lastCommit: {
      waitMs: 300_000,
      progressAtMs,
      get mayBeAwaited() {
        return isAwaitedAt(clock.nowMs / 1000);
      },
    },
  } as unknown as ServerExitOptions;
  const lock = { wanted: false };
  const options = { ...components, lock, wasStopping: () => false, backendsGone: () => null, onOnlyVotes() {} };
  await clock.finish(handleServerExit(options), 400_000);
  return clock.nowMs / 1000;
}

test("the agent outlives a crashed server for as long as an election waits, even one that begins late", async () => {
  assert.equal(await secondsOutlived(() => false), 63);
  assert.equal(await secondsOutlived((seconds) => seconds > 10 && seconds < 200), 200);
  assert.equal(await secondsOutlived((seconds) => seconds > 10), 303);
  assert.equal(await secondsOutlived(() => true, 50_000), 350, "the limit counts from the last progress");
});

/** By default, the server stops cleanly and nobody needs its agent afterwards. */
const cleanStop = {
  wasStopping: true,
  /** The shutdown checkpoint in pg_control. */
  shutdownLsn: "0/300" as Lsn | null,
  /** The supervisor's report. */
  backendsGone: null as boolean | null,
  hasEndedWhole: false,
  hasCrashed: false,
  hasDataDirectory: true,
  restartsInPlace: false,
  isAnnounced: false,
  rejoining: false,
  isMissed: false,
  mayBeAwaited: false,
  role: "follower",
};
type Facts = typeof cleanStop;

const crash = { wasStopping: false, shutdownLsn: null, hasCrashed: true };
const leaseLeftMs = 2000;

/** An agent whose server has just exited. Node 1 holds the lease. */
class ExitedNode extends ScriptedNode {
  readonly facts: Facts;
  readonly token: Token;
  /** A successor that wants the lock cuts every wait for the other nodes short. */
  readonly lock = { wanted: false };
  onlyVotes = false;

  constructor(selfId: number, change: Partial<Facts> = {}, cluster = steadyCluster()) {
    super(cluster, selfId);
    this.facts = { ...cleanStop, ...change };
    this.token = cluster.first;
  }

  /** Returns the time on the clock at which the agent may exit. */
  async exit(): Promise<number> {
    const { facts, token, cluster, context, lock } = this;
    const step = (name: string) => () => this.step(name);
    const components = {
      ...context,
      postmaster: {
        waitForShutdownCheckpoint: async () => facts.shutdownLsn ?? Promise.reject(new Error("timed out")),
        hasEndedWhole: () => facts.hasEndedWhole,
        hasCrashed: () => facts.hasCrashed,
        hasDataDirectory: () => facts.hasDataDirectory,
      },
      startBlocker: { isWritten: false },
      serverStatus: { rejoining: facts.rejoining },
      record: this.record,
      driver: {
        get state() {
          return cluster.state;
        },
        status: () => ({ role: facts.role, config: { voters: [context.selfId] }, progress: [] }),
      },
      lease: {
        token: context.selfId === 1 ? token : null,
        remainingMs: () => leaseLeftMs,
        forget: step("forget"),
        markEnded: step("lease ended"),
      },
      inPlace: { keepToken: async () => facts.restartsInPlace, cancel: step("cancel restart") },
      exitNotice: { token: facts.isAnnounced ? token : null, ended: step("announce") },
      lastCommit: {
        waitMs: 20_000,
        progressAtMs: 0,
        mayBeAwaited: facts.mayBeAwaited,
        refresh: async () => step("last commit")(),
      },
      isMissed: () => facts.isMissed,
    } as unknown as ServerExitOptions;
    const onOnlyVotes = () => {
      this.onlyVotes = true;
    };
    const reports = { wasStopping: () => facts.wasStopping, backendsGone: () => facts.backendsGone };
    await this.clock.finish(handleServerExit({ ...components, lock, onOnlyVotes, ...reports }));
    return this.clock.nowMs;
  }
}

function exitedPrimary(change: Partial<Facts> = {}): ExitedNode {
  const node = new ExitedNode(1, change);
  node.lock.wanted = true;
  return node;
}

const unproven = ["forget", "cancel restart", "announce"];
const released = [...unproven, "lease ended", "last commit", "record", "release"];

for (const [name, change, shutdownLsn] of [
  ["with its shutdown checkpoint after a clean shutdown", {}, "0/300"],
  ["after a crash once the supervisor has seen all backends exit", { ...crash, backendsGone: true }, null],
  ["after a crash that the postmaster has cleaned up", { ...crash, hasEndedWhole: true }, null],
  ["without a position after an immediate shutdown", { shutdownLsn: null, backendsGone: true }, null],
  ["without a position if no shutdown was requested", { wasStopping: false, backendsGone: true }, null],
  ["if it crashes during a restart in place", { ...crash, backendsGone: true, restartsInPlace: true }, null],
] as const) {
  test(`a primary renounces its token and then releases the lease ${name}`, async () => {
    const node = exitedPrimary(change);
    assert.equal(await node.exit(), 0);
    assert.deepEqual(node.steps, released);
    const release = bodyOfType(node.submitted, "release");
    assert.deepEqual([release?.token, release?.shutdownLsn], [node.token, shutdownLsn]);
    assert.deepEqual(node.record.promotedUnder, node.token);
    assert.deepEqual(node.log.lines, []);
  });
}

for (const [name, change, waitedMs] of [
  ["nothing shows that the backends of a crashed server have exited", crash, leaseLeftMs],
  ["a requested shutdown wrote no checkpoint", { shutdownLsn: null }, leaseLeftMs],
  ["the supervisor reports a surviving backend", { ...crash, backendsGone: false, hasEndedWhole: true }, 0],
] as const) {
  test(`the lease is left to expire if ${name}`, async () => {
    const node = exitedPrimary(change);
    assert.equal(await node.exit(), waitedMs);
    assert.deepEqual(node.steps, unproven);
    assert.ok(node.log.has("the lease must expire first"));
  });
}

test("a primary that restarts in place neither releases its lease nor announces its exit", async () => {
  const node = exitedPrimary({ restartsInPlace: true });
  await node.exit();
  assert.deepEqual(node.steps, ["forget"]);
});

test("an exit is not announced twice", async () => {
  const node = exitedPrimary({ isAnnounced: true });
  await node.exit();
  assert.deepEqual(
    node.steps,
    released.filter((step) => step !== "announce"),
  );
});

test("the lease is not released unless the renunciation of its token is durable", async () => {
  const node = exitedPrimary();
  node.during.record = failWith(new Error("no space left on device"));
  await assert.rejects(node.exit(), /no space/);
  assert.deepEqual(node.submitted, []);
});

test("a release without a majority does not keep the agent of a removed data directory running", async () => {
  const node = exitedPrimary();
  node.during.release = hang;
  node.clock.after(490, () => Object.assign(node.facts, { hasDataDirectory: false }));
  assert.equal(await node.exit(), 750);
});

test("a release that fails is logged", async () => {
  const node = exitedPrimary();
  node.outcomes.push({ ok: false, code: "timeout", message: "no leader" });
  await node.exit();
  assert.ok(node.log.has("could not release the lease: no leader"));
});

for (const [name, change, exitsAtMs, onlyVotes] of [
  ["exits at once after a clean shutdown", {}, 0, false],
  ["stays for 3 s if it is the Raft leader", { role: "leader" }, 3000, false],
  ["keeps voting for 10 s if the others need its vote", { isMissed: true }, 10_000, true],
  ["keeps voting for a minute after a crash", crash, 60_000, true],
  ["exits at once if its data directory was removed", { ...crash, hasDataDirectory: false }, 0, false],
  ["waits 10 s for the vote-only agent of a rejoin", { rejoining: true, isMissed: true }, 10_000, false],
] as const) {
  test(`the agent of a standby ${name}`, async () => {
    const node = new ExitedNode(2, change);
    assert.deepEqual([await node.exit(), node.onlyVotes, node.steps], [exitsAtMs, onlyVotes, []]);
  });
}

test("an agent stops voting as soon as the others have a majority without it", async () => {
  const node = new ExitedNode(2, { isMissed: true });
  node.clock.after(990, () => Object.assign(node.facts, { isMissed: false }));
  assert.equal(await node.exit(), 1000);
});

test("the agent of a stopped primary stays until another node has opened, or for 3 s", async () => {
  assert.equal(await new ExitedNode(1).exit(), 3000);
  const node = new ExitedNode(1);
  node.clock.after(490, () => {
    node.cluster.begin();
    node.cluster.promote(2, node.token);
    node.cluster.grant();
  });
  node.clock.after(990, () => node.cluster.opened(3, "0/300"));
  assert.equal(await node.exit(), 1000);
});

test("the agent of a stopped primary exits as soon as its data directory is moved away", async () => {
  const node = new ExitedNode(1);
  node.clock.after(490, () => Object.assign(node.facts, { hasDataDirectory: false }));
  node.clock.after(990, () => Object.assign(node.facts, { ...crash, hasDataDirectory: true }));
  assert.equal(await node.exit(), 500);
});

test("the agent of a stopped primary stays for as long as an election may wait for its server", async () => {
  assert.equal(await new ExitedNode(1, { mayBeAwaited: true }).exit(), 3000 + 20_000);
});
