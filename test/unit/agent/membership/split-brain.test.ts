import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type Claim,
  goesOnInstead,
  isOriginalOf,
  SplitBrainDetector,
} from "../../../../src/agent/membership/split-brain.js";
import { forceQuorum } from "../../../../src/control/force-quorum.js";
import { quorumCluster } from "../../control/fixtures.js";
import { settle } from "../fakes.js";

function claim(clusterId: string, members = 1, writable = false): Claim {
  return { clusterId, systemIdentifier: "7", members: Array(members).fill(null), self: { writable } };
}

test("both halves of a split cluster agree on which one survives", () => {
  const pairs: Array<[Claim, Claim]> = [
    [claim("y", 2), claim("x", 1, true)],
    [claim("y", 1, true), claim("x")],
    [claim("x"), claim("y")],
  ];
  for (const [first, second] of pairs) {
    assert.deepEqual([goesOnInstead(first, second, ["old"]), goesOnInstead(second, first, ["old"])], [true, false]);
  }
});

test("its own cluster, the one that was given up, another database and a node without a cluster are no splitBrain", () => {
  const own = claim("x");
  const others = [claim("x", 3, true), claim("old", 3, true), { ...claim("w", 3), systemIdentifier: "8" }];
  for (const other of [...others, { ...claim("w", 3), clusterId: null }]) {
    assert.equal(goesOnInstead(other, own, ["old"]), false, JSON.stringify(other));
  }
});

test("only the leader of a cluster created by force-quorum polls the abandoned nodes", async () => {
  const before = quorumCluster().state;
  let state = before;
  const asked: string[] = [];
  const said: string[] = [];
  const splitBrain = new SplitBrainDetector({
    state: () => state,
    isLeader: () => true,
    peers: () => ["a", "b", "c"].map((name) => ({ name, host: name, port: 7400 })),
    view: () => claim("new"),
    ask: async ({ name }) => {
      asked.push(name);
      if (name === "a") throw new Error("off");
      return claim("another", 2);
    },
    stepDown: (text) => said.push(text),
  });
  splitBrain.look();
  await settle();
  assert.deepEqual(asked, []);
  state = forceQuorum(before, { selfId: 2, incarnation: "new", clusterId: "new", index: 90, atMs: 1 });
  splitBrain.look();
  splitBrain.look();
  await settle();
  assert.deepEqual(asked, ["a", "c"], "each once at a time");
  assert.deepEqual(said, [
    "force-quorum has split the cluster in two: this node's cluster new is superseded by cluster another of node c",
  ]);
});

test("a cluster of one yields only to a cluster that has a primary and lists the same server", () => {
  const member = (name: string, role: "primary" | "stopped" = "stopped") => ({ name, host: name, port: 5432, role });
  const own = { ...claim("new"), members: [member("a", "primary")] };
  const other = (...members: Claim["members"]) => ({ ...claim("old"), members });
  const original = other(member("a"), member("b", "primary"));
  assert.equal(isOriginalOf(original, own), true);
  assert.equal(isOriginalOf(other(member("a", "primary"), member("b")), own), false, "no primary elsewhere");
  assert.equal(isOriginalOf(other(member("b", "primary")), own), false, "not a member");
  assert.equal(isOriginalOf(other({ ...member("a"), host: "x" }, member("b", "primary")), own), false, "a namesake");
  assert.equal(isOriginalOf({ ...original, clusterId: "new" }, own), false, "the same cluster");
  assert.equal(isOriginalOf(original, { ...own, members: [...own.members, member("d")] }), false, "not alone");
});
