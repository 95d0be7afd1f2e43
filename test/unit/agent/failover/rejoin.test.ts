import assert from "node:assert/strict";
import { test } from "node:test";
import { applyRejoinOutcome, Rejoiner } from "../../../../src/agent/failover/rejoin.js";
import { Shutdown } from "../../../../src/agent/server/shutdown.js";
import type { LossClaim } from "../../../../src/control/failover/lineage/loss.js";
import {
  checksBeforeRejoin,
  isSuperseded,
  type RejoinAction,
  type RejoinCheck,
  type RejoinInput,
} from "../../../../src/control/failover/rejoin-checks.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { unresponsiveFinding } from "../../../../src/control/server/volumes/findings.js";
import type { Finding } from "../../../../src/control/values/findings.js";
import type { Token } from "../../../../src/control/values/token.js";
import { formatToken } from "../../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../../src/lifecycle/order.js";
import { emptyNodeState } from "../../../../src/storage/node-state.js";
import type { NodeState } from "../../../../src/storage/types.js";
import { steadyCluster } from "../../control/fixtures.js";
import { heard } from "../../control/leader-fixtures.js";
import { bodyOfType, FakeSupervisor } from "../fakes.js";
import { failWith, hang, ScriptedNode, systemError } from "./scripted-node.js";

const stopping = ["record", "intent", "stop"];

const badPages = { suspicion: { cause: "pages", source: "b" } } as const;

/** Gossip that never ages, in which nodes 1 and 2 have passed their checks unless `changes` says otherwise. */
function checked(changes: Record<number, Partial<Gossip>> = {}) {
  return new Map(heard({ 1: { facts: {} }, 2: { facts: {} }, ...changes }, -1e9));
}

/** Node 1 was the primary, and has diverged from its successor, node 2. */
class FormerPrimary extends ScriptedNode {
  readonly token: Token;
  readonly loss: LossClaim;
  readonly rejoiner: Rejoiner;
  intent: RejoinIntent | null = null;
  whyNoConnection: string | null = null;
  whyNoPrimary: string | null = null;
  whyNotClonable: string | null = null;
  whyNoRejoin: string | null = null;
  whyNoCopy: string | null = null;
  lostCommits = 3;
  hasRelaxedCommits = false;
  /** True if the reconciler has a more urgent action, so that it waits for nothing. */
  isUrgent = false;
  postponedMs = 0;

  constructor({
    wasGivenUp = false,
    hasRecloneFailed = false,
    nodeState = {} as Partial<NodeState>,
    gossip = checked(),
  } = {}) {
    const cluster = steadyCluster();
    super(cluster, 1, nodeState);
    this.token = cluster.failover(2, cluster.first, 3, "0/200");
    this.loss = { token: this.token, lost: cluster.first, fromLsn: "0/200", endLsn: "0/300", timeline: 2 };
    const shutdown = new Shutdown({
      serverStatus: this.serverStatus,
      ...this.context,
      gossip,
      lease: { forget: () => undefined },
      link: new FakeSupervisor().link,
      postmaster: { stop: () => void this.step("stop"), waitForShutdownCheckpoint: hang, endBackends: () => 0 },
      store: {
        updateLifecycle: async (change) => {
          await this.step("intent");
          this.intent = change({}).order as RejoinIntent;
          return {};
        },
      },
    });
    this.rejoiner = new Rejoiner({
      ...this.context,
      rejoinGivenUp: wasGivenUp ? formatToken(this.token) : "",
      hasRecloneFailed,
      gossip,
      volumes: { whyNoRejoin: () => this.whyNoRejoin },
      network: {
        whyNoConnection: async () => this.whyNoConnection,
        whyNoPrimary: async () => this.whyNoPrimary,
        whyNotClonable: async () => this.whyNotClonable,
      },
      server: {
        countCommits: () => this.step("count").then(() => this.lostCommits),
        relaxedToken: async () => (this.hasRelaxedCommits ? this.loss.lost : null),
        divergedWal: {
          keep: () => this.step("keep WAL").then(() => ({ path: "/kept", isComplete: true })),
          retry: async () => {
            if (this.whyNoCopy !== null) throw new Error(this.whyNoCopy);
          },
          prune: hang,
        },
      },
      record: this.record,
      serverMonitor: this.serverMonitor,
      shutdown,
      unlessUrgent: async (work) => (this.isUrgent ? undefined : work),
      postponePoll: (ms) => Object.assign(this, { postponedMs: ms }),
      propose: async (command) => void (await this.context.submit(command)),
    });
  }

  rejoin(change: Partial<RejoinAction> = {}): Promise<void> {
    const { token } = this;
    const primary = { id: 2, name: "b", dsn: "host=b" };
    return this.rejoiner.rejoin({ type: "rejoin", token, primary, method: "rewind", timeline: 3, text: "", ...change });
  }
}

const opening = { current: { term: 2, index: 9 }, phase: { kind: "granted", holder: 2 } } as const;

function inputOf(action: Partial<RejoinAction>, change: Partial<RejoinInput> = {}): RejoinInput {
  return {
    action: { token: opening.current, method: "rewind", ...action },
    state: { ...opening, phase: { kind: "steady" } },
    isRecloneAsked: false,
    wasGivenUp: false,
    hasRecloneFailed: false,
    uptimeMs: 10_000,
    ...change,
  };
}

const restart = { method: "restart", unpromotedOn: 2 } as const;
const reclone = { method: "rebuild" } as const;
const failedReclone = { wasGivenUp: true, hasRecloneFailed: true };
const ofRewind: RejoinCheck[] = ["trusted-source", "volumes", "source-is-primary"];
const ofReclone: RejoinCheck[] = ["trusted-source", "known-facts", "volumes", "source-is-primary"];
const ofRetry: RejoinCheck[] = ["kept-wal", "volumes", "source-is-primary"];
const afterFailedReclone: RejoinCheck[] = ["trusted-source", "known-facts", ...ofRetry, "source-can-be-cloned", "turn"];

for (const [subject, input, checks] of [
  ["a restart", inputOf(restart), ["volumes", "source-listens"]],
  ["a repeated restart", inputOf(restart, { wasGivenUp: true }), ofRetry],
  ["a restart that had turned into a re-clone", inputOf(restart, failedReclone), afterFailedReclone],
  ["a restart under a later token", inputOf(restart, { hasRecloneFailed: true }), ["volumes", "source-listens"]],
  ["a restart in a standby cluster", inputOf({ ...restart, otherSources: [] }), ["volumes"]],
  ["a rewind", inputOf({}), ofRewind],
  ["a rewind of a node that was never promoted", inputOf({ unpromotedOn: 2 }), ["trusted-source", "volumes"]],
  ["a rewind before the primary opens", inputOf({}, { state: opening }), ["volumes", "source-is-primary"]],
  ["a repeated rewind", inputOf({}, { wasGivenUp: true }), ["trusted-source", ...ofRetry]],
  ["a rewind that had turned into a re-clone", inputOf({}, failedReclone), afterFailedReclone],
  [
    "a rewind five minutes after a failed re-clone",
    inputOf({}, { ...failedReclone, uptimeMs: 300_000 }),
    ["trusted-source", ...ofRetry],
  ],
  ["a re-clone", inputOf(reclone), [...ofReclone, "turn"]],
  ["a re-clone before the primary opens", inputOf(reclone, { state: opening }), [...ofReclone, "turn"]],
  [
    "a re-clone in a standby cluster",
    inputOf({ ...reclone, otherSources: [] }),
    ["trusted-source", "known-facts", "volumes", "turn"],
  ],
  ["a re-clone after a restore", inputOf({ ...reclone, hold: "restore" }), ["volumes", "source-is-primary"]],
  [
    "a re-clone within 10 s of a failed one",
    inputOf(reclone, { ...failedReclone, uptimeMs: 9999 }),
    ["trusted-source", "known-facts", "retry-delay", ...ofRetry, "source-can-be-cloned", "turn"],
  ],
  ["a reinit", inputOf(reclone, { ...failedReclone, uptimeMs: 0, isRecloneAsked: true }), ["source-is-primary"]],
] satisfies Array<[string, RejoinInput, RejoinCheck[]]>) {
  test(`${subject} checks ${checks.join(", ")}`, () => assert.deepEqual(checksBeforeRejoin(input), checks));
}

test("a failover supersedes a rejoin, and a reinit supersedes a rewind once the primary is open", () => {
  assert.equal(isSuperseded(inputOf({})), false);
  assert.equal(isSuperseded(inputOf({ token: { term: 1, index: 3 } })), true);
  assert.equal(isSuperseded(inputOf({}, { isRecloneAsked: true })), true);
  assert.equal(isSuperseded(inputOf({}, { isRecloneAsked: true, state: opening })), false);
  assert.equal(isSuperseded(inputOf(reclone, { isRecloneAsked: true })), false);
});

test("a delayed standby records that a rewind costs it its delay, and that a restart does not", async () => {
  for (const [method, expected] of [
    ["rewind", ["Node a loses its delay, because its rejoin brings it to the present state of b."]],
    ["restart", []],
  ] as const) {
    const node = new FormerPrimary();
    node.seen = { ...node.seen, replayDelayMs: 60_000 };
    await node.serverMonitor.poll();
    await node.rejoin({ method });
    assert.deepEqual(
      node.submitted.map((command) => command.type === "notice" && command.text),
      expected,
    );
  }
});

test("a server keeps running while its source is not a primary, and the source is asked again later", async () => {
  const node = new FormerPrimary();
  node.whyNoPrimary = "it is in recovery";
  await node.rejoin();
  assert.deepEqual(node.steps, []);
  assert.ok(node.log.has('cannot rejoin from node "b" yet: it is in recovery'));
  assert.equal(node.postponedMs, 1000);
});

test("a server keeps running until the copy of diverged WAL that has failed succeeds", async () => {
  const node = new FormerPrimary({ wasGivenUp: true });
  node.clock.nowMs = 10_000;
  node.whyNoCopy = "no room";
  await node.rejoin();
  assert.deepEqual(node.steps, []);
  assert.ok(node.log.has('To give those commits up, run "pg_replica reinit a"'));
  node.whyNoCopy = null;
  node.clock.nowMs = 20_000;
  await node.rejoin();
  assert.deepEqual(node.steps, stopping);
});

test("a restart waits for the primary's port, but not for a login", async () => {
  const node = new FormerPrimary();
  node.whyNoConnection = "connection refused";
  node.whyNoPrimary = "sorry, too many clients already";
  await node.rejoin({ method: "restart", unpromotedOn: 2 });
  assert.deepEqual(node.steps, []);
  node.whyNoConnection = null;
  await node.rejoin({ method: "restart", unpromotedOn: 2 });
  assert.deepEqual(node.steps, stopping);
});

test("a restart that prepare could not complete without a source waits for a login", async () => {
  const node = new FormerPrimary({ wasGivenUp: true });
  node.clock.nowMs = 10_000;
  node.whyNoPrimary = "sorry, too many clients already";
  await node.rejoin({ method: "restart", unpromotedOn: 2 });
  assert.deepEqual(node.steps, []);
});

test("an urgent action ends the check of the source without stopping the server or delaying the next poll", async () => {
  const node = new FormerPrimary();
  node.isUrgent = true;
  await node.rejoin();
  assert.deepEqual([node.steps, node.log.lines, node.postponedMs], [[], [], 0]);
});

test("a standby that lacks a volume is not offered as the source of a copy", async () => {
  for (const [findings, expected] of [
    [[], ["c"]],
    [[unresponsiveFinding()], []],
  ]) {
    const readiness = { findings: findings as Finding[], hbaRevision: 0 };
    const node = new FormerPrimary({ gossip: checked({ 3: { readiness } }) });
    for (node.clock.nowMs of [0, 3000]) await node.rejoin({ method: "rebuild" });
    assert.deepEqual(
      node.intent?.candidates?.map((one) => one.node),
      expected,
    );
  }
});

test("a rejoin waits for the source's report of its volumes, and warns only if that is late", async () => {
  const node = new FormerPrimary();
  const warnings = () => node.log.lines.filter((line) => line.startsWith("warning"));
  node.whyNoRejoin = "that node has not reported its volumes yet";
  await node.rejoin();
  assert.deepEqual([node.steps, warnings()], [[], []]);
  node.clock.nowMs = 3000;
  await node.rejoin();
  assert.deepEqual(node.steps, []);
  assert.match(warnings().join("\n"), /cannot rejoin from node "b": that node has not reported/);
});

test("in a standby cluster, the source need not be a primary", async () => {
  const node = new FormerPrimary();
  node.whyNoPrimary = "it is in recovery";
  await node.rejoin({ method: "rebuild", otherSources: [] });
  assert.deepEqual(node.steps, stopping);
});

test("an abandoned rejoin is requested again 10 s after the start", async () => {
  const node = new FormerPrimary({ wasGivenUp: true });
  node.clock.nowMs = 9999;
  await node.rejoin();
  assert.deepEqual(node.steps, []);
  node.clock.nowMs = 10_000;
  await node.rejoin();
  assert.deepEqual(node.steps, stopping);
});

test("an operator's reinit does not wait after an abandoned rejoin, and copies the requested source", async () => {
  const node = new FormerPrimary({ wasGivenUp: true });
  Object.assign(node.rejoiner, { isRecloneAsked: true, recloneSource: "c" });
  await node.rejoin({ method: "rebuild" });
  assert.deepEqual(node.steps, stopping);
  assert.equal(node.intent?.cloneSource, "c");
  assert.equal(node.rejoiner.isRecloneAsked, false);
});

test("a reinit that arrives while a rewind is being prepared replaces the rewind", async () => {
  const node = new FormerPrimary();
  const rewind = node.rejoin();
  node.rejoiner.isRecloneAsked = true;
  await rewind;
  assert.deepEqual([node.steps, node.rejoiner.isRecloneAsked], [[], true]);
  await node.rejoin({ method: "rebuild" });
  assert.equal(node.intent?.method, "rebuild");
});

test("after a copy has failed on a checksum, only a reinit copies that primary", async () => {
  const node = new FormerPrimary({ wasGivenUp: true, hasRecloneFailed: true, nodeState: badPages });
  node.clock.nowMs = 3_600_000;
  for (const method of ["restart", "rewind", "rebuild"] as const) await node.rejoin({ method });
  assert.deepEqual(node.steps, []);
  assert.match(node.rejoiner.recloneGuard.findings[0]?.problem ?? "", /instead of cloning b, .* bad checksums/);
  node.rejoiner.isRecloneAsked = true;
  await node.rejoin({ method: "rebuild" });
  assert.equal(node.intent?.isRequested, true);
});

test("a suspected primary that has not opened yet is a source for a rewind, but not for a re-clone", async () => {
  const node = new FormerPrimary({ wasGivenUp: true, nodeState: badPages });
  node.cluster.state = { ...node.cluster.state, phase: { kind: "granted", holder: 2 } };
  node.clock.nowMs = 3_600_000;
  await node.rejoin({ method: "rebuild" });
  assert.deepEqual(node.steps, []);
  await node.rejoin({ method: "rewind" });
  assert.deepEqual([node.steps, node.intent?.copyNeedsChecks], [stopping, true]);
});

test("a re-clone waits for stale facts and says so, until an operator asks for it", async () => {
  const node = new FormerPrimary({ gossip: checked({ 2: { facts: { areStale: true } } }) });
  const { recloneGuard } = node.rejoiner;
  await node.rejoin({ method: "rebuild" });
  assert.deepEqual([recloneGuard.findings, node.log.lines], [[], []]);
  for (node.clock.nowMs of [3000, 6000]) await node.rejoin({ method: "rebuild" });
  assert.deepEqual([node.steps, recloneGuard.wantsCopy], [[], false]);
  assert.match(recloneGuard.findings[0]?.problem ?? "", /no current results of the checks on b$/);
  assert.match(node.log.lines.join("\n"), /no current results .* "pg_replica reinit a"/);
  node.rejoiner.isRecloneAsked = true;
  await node.rejoin({ method: "rebuild" });
  assert.deepEqual([node.steps, node.intent?.copyNeedsChecks], [stopping, undefined]);
});

test("a rewind does not wait for facts, but may turn into a re-clone only if they are known", async () => {
  for (const [source, copyNeedsChecks] of [
    [{}, true],
    [{ facts: {} }, undefined],
  ] as const) {
    const node = new FormerPrimary({ gossip: checked({ 2: source }) });
    await node.rejoin();
    assert.deepEqual([node.steps, node.intent?.copyNeedsChecks], [stopping, copyNeedsChecks]);
    assert.deepEqual(node.intent?.suspects, ["c"], "nothing is known about c");
  }
});

test("a re-clone does not begin if the facts go stale while the lost commits are counted", async () => {
  const gossip = checked();
  const node = new FormerPrimary({ gossip });
  node.during.count = () => gossip.delete(2);
  await node.rejoin({ method: "rebuild", loss: node.loss });
  assert.deepEqual([node.steps[0], node.intent], ["count", null]);
});

test("a suspicion of damaged WAL is stored once, and holds even if it cannot be stored", async () => {
  const gossip = checked();
  const node = new FormerPrimary({ gossip });
  const report = (own: Partial<Gossip>) => {
    for (const [id, one] of checked({ 1: { token: node.token, replayLsn: "0/200", ...own } })) gossip.set(id, one);
  };
  report({ facts: { hasDamagedWal: true } });
  node.during.record = failWith(systemError("ENOSPC"));
  await assert.rejects(node.rejoin({ method: "rebuild" }), /ENOSPC/);
  node.during.record = undefined;
  report({ facts: {} });
  for (node.clock.nowMs of [1000, 2000]) await node.rejoin({ method: "rebuild" });
  assert.deepEqual(node.steps, ["record", "record"]);
  assert.deepEqual(node.record.suspicion, { cause: "wal", source: "b", lsn: "0/200" });
});

test("a bad checksum is stored with the outcome of the rejoin, until the node's data is replaced", () => {
  const note = { token: "2.5", unfinished: null };
  const suspecting = applyRejoinOutcome(emptyNodeState, { ...note, ending: "given-up", damagedSource: "b" });
  assert.deepEqual(suspecting, { ...emptyNodeState, ...badPages });
  for (const ending of ["given-up", "unchanged"] as const)
    assert.deepEqual(applyRejoinOutcome(suspecting, { ...note, ending }), suspecting);
  assert.deepEqual(applyRejoinOutcome(suspecting, { ...note, ending: "complete" }), emptyNodeState);
});

test("a re-clone waits while the only other standby rejoins, and a rewind may not turn into one", async () => {
  const gossip = checked({ 3: { state: "rejoining" } });
  const node = new FormerPrimary({ gossip });
  for (node.clock.nowMs of [0, 3000]) await node.rejoin({ method: "rebuild" });
  const { recloneGuard } = node.rejoiner;
  assert.deepEqual([node.steps, recloneGuard.wantsCopy, recloneGuard.findings[0]?.level], [[], true, "warning"]);
  node.clock.nowMs = 10_000;
  assert.deepEqual([recloneGuard.wantsCopy, recloneGuard.findings], [false, []], "the copy is no longer asked for");
  await node.rejoin();
  assert.deepEqual([node.intent?.copyNeedsTurn, node.intent?.isRequested], [true, undefined]);
});

test("the source of a canceled reinit is not used for a later rejoin", async () => {
  const node = new FormerPrimary();
  Object.assign(node.rejoiner, { isRecloneAsked: true, recloneSource: "c" });
  node.rejoiner.cancelReclone();
  await node.rejoin({ method: "rebuild" });
  assert.deepEqual(node.steps, stopping);
  assert.equal(node.intent?.cloneSource, undefined);
});

for (const [behavior, method, wasGivenUp, whyNotClonable, steps] of [
  ["a failed copy is not repeated while its cause remains", "rebuild", true, "no free WAL sender", []],
  ["a failed copy is repeated once its cause is gone", "rebuild", true, null, stopping],
  [
    "the first copy is attempted without checking that it can succeed",
    "rebuild",
    false,
    "no free WAL sender",
    stopping,
  ],
  ["a rewind is repeated even if the source cannot be copied", "rewind", true, "no free WAL sender", stopping],
] as const) {
  test(behavior, async () => {
    const node = new FormerPrimary({ wasGivenUp });
    node.clock.nowMs = 10_000;
    node.whyNotClonable = whyNotClonable;
    await node.rejoin({ method });
    assert.deepEqual(node.steps, steps);
  });
}

for (const [when, nowMs, whyNotClonable, steps] of [
  ["is not repeated while the copy cannot succeed", 299_999, "the clone needs at least 90 MB", []],
  ["is repeated once the copy can succeed", 10_000, null, stopping],
  ["is repeated after five minutes in any case", 300_000, "the clone needs at least 90 MB", stopping],
] as const) {
  test(`a rewind whose fallback to a re-clone has failed ${when}`, async () => {
    const node = new FormerPrimary({ wasGivenUp: true, hasRecloneFailed: true });
    node.clock.nowMs = nowMs;
    node.whyNotClonable = whyNotClonable;
    await node.rejoin({ method: "rewind" });
    assert.deepEqual(node.steps, steps);
  });
}

test("a copy that does not fit is checked every 5 s, and logged once although the sizes change", async () => {
  const node = new FormerPrimary({ wasGivenUp: true });
  for (const [nowMs, whyNotClonable, steps] of [
    [10_000, "the clone needs at least 90 MB", []],
    [15_000, "the clone needs at least 95 MB", []],
    [19_999, null, []],
    [20_000, null, stopping],
  ] as const) {
    node.clock.nowMs = nowMs;
    node.whyNotClonable = whyNotClonable;
    await node.rejoin({ method: "rebuild" });
    assert.deepEqual(node.steps, steps);
  }
  assert.equal(node.log.lines.filter((line) => line.includes("the clone needs")).length, 1);
});

test("a node whose disk is too full to request the rejoin remains a candidate", async () => {
  const node = new FormerPrimary();
  node.during.intent = failWith(systemError("ENOSPC"));
  await assert.rejects(node.rejoin(), /ENOSPC/);
  assert.equal(node.record.rejoinUnder(null), null);
  assert.equal(node.steps.includes("stop"), false);
});

test("a full disk does not make a node forget an earlier, unfinished rejoin", async () => {
  const node = new FormerPrimary();
  await node.record.saveRejoin(node.loss.lost);
  node.during.intent = failWith(systemError("ENOSPC"));
  await assert.rejects(node.rejoin(), /ENOSPC/);
  assert.deepEqual(node.record.rejoinUnder(null), node.loss.lost);
});

test("after any other error the request may be on disk, so the node counts as rejoining", async () => {
  const node = new FormerPrimary();
  node.during.intent = failWith(systemError("EIO"));
  await assert.rejects(node.rejoin(), /EIO/);
  assert.deepEqual(node.record.rejoinUnder(null), node.token);
});

test("lost commits are counted, kept and reported before the server is stopped", async () => {
  const node = new FormerPrimary();
  await node.rejoin({ loss: node.loss });
  assert.deepEqual(node.steps, ["count", "keep WAL", "notice", "loss", ...stopping]);
  assert.equal(bodyOfType(node.submitted, "loss")?.transactions, 3);
});

test("diverged WAL is kept if its commits cannot be counted", async () => {
  const node = new FormerPrimary();
  node.during.count = failWith(new Error("timed out"));
  await node.rejoin({ loss: node.loss });
  assert.ok(node.steps.includes("keep WAL"));
  assert.equal(bodyOfType(node.submitted, "loss")?.transactions, null);
});

test("diverged WAL without commits is not kept", async () => {
  const node = new FormerPrimary();
  node.lostCommits = 0;
  await node.rejoin({ loss: node.loss });
  assert.deepEqual(node.steps, ["count", "loss", ...stopping]);
});

test("a former primary whose WAL ends at the switch point reports no loss without reading its WAL", async () => {
  const node = new FormerPrimary();
  await node.rejoiner.reportLoss({ ...node.loss, endLsn: node.loss.fromLsn });
  assert.deepEqual(node.steps, ["loss"]);
  assert.equal(bodyOfType(node.submitted, "loss")?.transactions, 0);
});

test("lost commits are not counted if some may have been exempt from quorum mode", async () => {
  const reported = async (lostCommits: number) => {
    const node = Object.assign(new FormerPrimary(), { lostCommits, hasRelaxedCommits: true });
    await node.rejoiner.reportLoss(node.loss);
    return bodyOfType(node.submitted, "loss")?.transactions;
  };
  assert.deepEqual([await reported(3), await reported(0)], [null, 0]);
});

test("WAL is copied only for a rejoin, which would discard it", async () => {
  const node = new FormerPrimary();
  await node.rejoiner.reportLoss(node.loss);
  assert.deepEqual(node.steps, ["count", "loss"]);
});
