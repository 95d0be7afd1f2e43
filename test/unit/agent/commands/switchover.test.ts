import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { drainOptions, startSwitchover } from "../../../../src/agent/commands/switchover.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, standbyCluster } from "../../control/standby-cluster/builders.js";
import { type ContextFacts, fakeContext, released, runCommand, switchingOver } from "./fake-context.js";

test("drain options are sent only if the operator gives some", () => {
  for (const [args, drain] of [
    [{ force: true }, { timeoutMs: null, force: true }],
    [{ drain_timeout: 0 }, { timeoutMs: 0, force: false }],
    [{ drain_timeout: 0.0001 }, { timeoutMs: 1, force: false }],
    [
      { drain_timeout: 3600, force: true },
      { timeoutMs: 3_600_000, force: true },
    ],
  ] as const) {
    assert.deepEqual(drainOptions(args), { drain });
  }
  assert.deepEqual(drainOptions({ drain_timeout: null, force: false }), {});
});

test("a drain timeout must be a number from 0 to 3600", () => {
  for (const seconds of [-1, 3601, "30"]) {
    assert.throws(() => drainOptions({ drain_timeout: seconds }), { code: "bad-timeout" });
  }
});

test("an explicit failover always forces the drain", async () => {
  const cluster = steadyCluster();
  await startSwitchover(fakeContext(cluster).context, cluster.first, 2, { planned: false, drain_timeout: 3 });
  assert.deepEqual(cluster.state.handover?.drain, { timeoutMs: 3000, force: true });
});

test("a switchover can be canceled until the primary has stopped", async () => {
  const cancel = (cluster: Cluster) => runCommand(fakeContext(cluster).context, "cancelSwitchover");
  const cluster = switchingOver();
  await cancel(cluster);
  assert.equal(cluster.state.handover, null);
  await assert.rejects(cancel(cluster), { code: "no-switchover" });
  await assert.rejects(cancel(released(switchingOver())), { code: "wrong-phase" });
});

test("a cancellation carries its fact", async () => {
  const cluster = switchingOver();
  const { context, submitted } = fakeContext(cluster);
  await runCommand(context, "cancelSwitchover");
  assert.deepEqual(
    submitted.map((entry) => "fact" in entry && entry.fact),
    [{ kind: "canceledByOperator" }],
  );
});

describe("waiting for a switchover", () => {
  /** Completes a switchover to node b. */
  function completed(cluster = switchingOver()): Cluster {
    released(cluster).failover(2, current(cluster), 3, "0/400");
    return cluster;
  }

  function canceled(): Cluster {
    const cluster = switchingOver();
    cluster.apply({ type: "cancelHandover", from: current(cluster), text: "The drain timed out." });
    cluster.apply({ type: "notice", text: "Something else happened." });
    return cluster;
  }

  function opening(): Cluster {
    const cluster = released(switchingOver());
    cluster.begin();
    cluster.promote(2, null);
    cluster.grant();
    return cluster;
  }

  interface Facts extends ContextFacts {
    readonly cluster?: () => Cluster;
    readonly target?: string;
  }

  /** Waits on node c by default, which has applied the log up to the leader's commit index of 40. */
  function waiting({ cluster: build = completed, target, ...facts }: Facts) {
    const cluster = build();
    const { context, clock } = fakeContext(cluster, { selfId: 3, askMember: async () => ({ commit: 40 }), ...facts });
    return { cluster, clock, result: runCommand(context, "awaitSwitchover", { target }) };
  }

  const noAnswer = () => Promise.reject(new Error("connection refused"));
  const cases: ReadonlyArray<readonly [when: string, facts: Facts, isDone: boolean]> = [
    ["when the named node is the primary", { target: "b" }, true],
    ["when the named node is the standby leader", { cluster: standbyCluster, target: "a" }, true],
    ["when any new primary is open if none is named", {}, true],
    ["on the new primary itself", { selfId: 2 }, true],
    ["on the Raft leader without a request to itself", { selfId: 1, askMember: noAnswer }, true],
    ["although an earlier switchover was canceled", { cluster: () => completed(switchingOver(canceled())) }, true],
    ["while the primary prepares", { cluster: switchingOver }, false],
    ["while the chosen node opens", { cluster: opening, target: "b" }, false],
    ["while a stopped primary has not been replaced", { cluster: () => released(steadyCluster()) }, false],
    [
      "until this node has applied the request",
      { cluster: steadyCluster, askMember: async () => ({ commit: 41 }) },
      false,
    ],
    ["while the Raft leader does not answer", { askMember: noAnswer }, false],
    ["while there is no Raft leader", { members: { a: { raftRole: "voter" } } }, false],
  ];
  for (const [when, facts, isDone] of cases) {
    test(`${isDone ? "succeeds" : "continues"} ${when}`, async () => {
      const { clock, result } = waiting(facts);
      assert.equal(await clock.finish(result), isDone);
    });
  }

  test("succeeds as soon as the new primary opens", async () => {
    const { cluster, clock, result } = waiting({ cluster: opening, target: "b" });
    await clock.advance(100);
    cluster.opened(3, "0/400");
    assert.equal(await clock.finish(result, 100), true);
  });

  const failures: ReadonlyArray<readonly [when: string, facts: Facts, code: string, message: RegExp]> = [
    ["if the switchover was canceled", { cluster: canceled }, "other-primary", /The drain timed out/],
    ["if another node was promoted", { target: "c" }, "other-primary", /is node "b", not "c"/],
    ["on the primary that is about to stop", { cluster: switchingOver, selfId: 1 }, "is-primary", /on the primary/],
  ];
  for (const [when, facts, code, message] of failures) {
    test(`fails ${when}`, async () => {
      const { clock, result } = waiting(facts);
      await assert.rejects(clock.finish(result), { code, message });
    });
  }
});
