import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { requireServer } from "../../../../src/agent/commands/node.js";
import type { Args } from "../../../../src/agent/requests/context.js";
import type { Member } from "../../../../src/control/state/member.js";
import { restartBlocker } from "../../../../src/control/values/findings.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, standbyCluster, upstream } from "../../control/standby-cluster/builders.js";
import { type ContextFacts, demotedCluster, fakeContext, runCommand, switchingOver } from "./fake-context.js";

interface Facts extends ContextFacts {
  readonly cluster?: () => Cluster;
  readonly args?: Args;
}

type Refusals = ReadonlyArray<readonly [when: string, facts: Facts, code: string]>;

const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");

/** Runs `reinit` for node b on its own agent, unless the facts differ. */
function reinit({ cluster = steadyCluster, args, ...facts }: Facts) {
  const { context, rebuilds } = fakeContext(cluster(), { selfId: 2, ...facts });
  return { result: runCommand(context, "reinit", { node: "b", ...args }), rebuilds };
}

function testRefusals(base: Facts, refusals: Refusals): void {
  for (const [when, facts, code] of refusals) {
    test(`is refused ${when}`, async () => {
      const { result, rebuilds } = reinit({ ...base, ...facts });
      await assert.rejects(result, { code });
      assert.deepEqual(rebuilds, []);
    });
  }
}

test("a node's view comes from its own agent", async () => {
  const { context, asked } = fakeContext(steadyCluster());
  assert.deepEqual(await runCommand(context, "nodeView", { node: "a" }), context.view());
  assert.equal(await runCommand(context, "nodeView", { node: "b" }), "the answer of b");
  assert.deepEqual(asked, [["b", "nodeView", { node: "b" }]]);
});

test("a command that needs a server is refused for a witness", () => {
  const cluster = steadyCluster(["a", "b", "w"]);
  const { context } = fakeContext(cluster, { selfId: 3 });
  assert.throws(() => requireServer(context, cluster.state.members[2] as Member), { code: "witness" });
});

test("reinit lets a node without data copy the damaged pages that it has refused", async () => {
  let consents = 0;
  const acceptDamage = async () => void consents++;
  const { result, rebuilds } = reinit({ rejoining: () => true, damagedSource: async () => "a", acceptDamage });
  assert.match(String(await result), /cloned from a, including its damaged pages/);
  assert.deepEqual([consents, rebuilds], [1, []]);
});

describe("reinit", () => {
  /** Node c is the primary, and cannot be copied. */
  const unreadablePrimary: Facts = {
    cluster: () => {
      const cluster = steadyCluster();
      cluster.failover(3, cluster.first, 3, "0/200");
      return cluster;
    },
    whyNotClonable: async ({ name }) => (name === "c" ? "a file is unreadable" : null),
  };

  test("passes on the requested source", async () => {
    for (const source of [undefined, "primary", "standby", "command", "a", "c"]) {
      const { result, rebuilds } = reinit({ args: { source } });
      await result;
      assert.deepEqual(rebuilds, [source]);
    }
  });

  test("can use another source if the primary cannot be copied", async () => {
    for (const source of ["standby", "command", "a"]) {
      const { result, rebuilds } = reinit({ ...unreadablePrimary, args: { source } });
      await result;
      assert.deepEqual(rebuilds, [source]);
    }
  });

  test("is refused if the cluster is demoted during the checks", async () => {
    const cluster = steadyCluster();
    const checkReadiness = async () => {
      cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
      return [];
    };
    const { result, rebuilds } = reinit({ cluster: () => cluster, checkReadiness });
    await assert.rejects(result, { code: "not-copyable", message: /has no primary/ });
    assert.deepEqual(rebuilds, []);
  });

  const withWitness = () => switchingOver(steadyCluster(["a", "w", "c"]), 3);
  testRefusals({}, [
    [
      "for a witness, without advice to wait for a switchover",
      { cluster: withWitness, args: { node: "w" } },
      "witness",
    ],
    ["during a switchover", { cluster: switchingOver }, "in-progress"],
    ["if the server would not start again", { checkReadiness: async () => [typo] }, "not-ready"],
    [
      "if the source is not streaming",
      { args: { source: "c" }, members: { c: { state: "starting" } } },
      "not-copyable",
    ],
    [
      "if the named standby cannot be copied",
      { whyNotClonable: async () => "no", args: { source: "c" } },
      "not-copyable",
    ],
    ["if no standby can be copied", { whyNotClonable: async () => "no", args: { source: "standby" } }, "not-copyable"],
    ["if the primary cannot be copied", unreadablePrimary, "not-copyable"],
    [
      "if the primary is the requested source and cannot be copied",
      { ...unreadablePrimary, args: { source: "primary" } },
      "not-copyable",
    ],
    [
      "if the source is the primary's name and the primary cannot be copied",
      { ...unreadablePrimary, args: { source: "c" } },
      "not-copyable",
    ],
  ]);
});

describe("reinit in a standby cluster", () => {
  const onLeader = { selfId: 1, args: { node: "a" } };
  /** The cluster handed over at 0/400. */
  const leaderAt = (lsn: string): Facts => ({ cluster: demotedCluster, members: { a: { timeline: 2, lsn } } });
  function followingArchive(): Cluster {
    const cluster = standbyCluster();
    const archive = { ...upstream, dsn: null, restoreCommand: "cp /wal/%f %p" };
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream: archive, discardsHistory: false, text: "" });
    return cluster;
  }

  const accepted: ReadonlyArray<readonly [what: string, facts: Facts, source: RegExp]> = [
    ["copies the standby leader", {}, /from the standby leader/],
    [
      "copies the standby leader if the upstream is an archive",
      { cluster: followingArchive },
      /from the standby leader/,
    ],
    ["copies a standby leader that has all WAL up to the demotion", leaderAt("0/400"), /from the standby leader/],
    ["copies the upstream to the standby leader", onLeader, /from the upstream/],
    [
      "copies the upstream to a standby leader that lacks WAL",
      { ...leaderAt("0/300"), ...onLeader },
      /from the upstream/,
    ],
  ];
  for (const [what, facts, source] of accepted) {
    test(what, async () => {
      const { result, rebuilds } = reinit({ cluster: standbyCluster, primaryHealthy: async () => false, ...facts });
      assert.match(String(await result), source);
      assert.deepEqual(rebuilds, [undefined]);
    });
  }

  testRefusals({ cluster: standbyCluster }, [
    ["with a source", { args: { source: "c" } }, "standby-cluster"],
    ["for the standby leader if the upstream is an archive", { cluster: followingArchive, ...onLeader }, "is-primary"],
    ["while the standby leader lacks WAL from before the demotion", leaderAt("0/300"), "not-copyable"],
    ["while the server is being rewound", { rejoining: () => true }, "no-server"],
    ["if the server would not start again", { checkReadiness: async () => [typo] }, "not-ready"],
  ]);
});
