import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { type FaultName, faultNames, planRound, type Round, wholeRound } from "../../chaos/plan.js";

const round: Round = {
  nodes: ["a", "b", "c", "d", "e"],
  primary: "a",
  count: 2,
  faults: faultNames,
  smallDisks: new Set(["b", "d"]),
};

test("the same seed plans the same faults, and another seed plans different ones", () => {
  const plan = (seed: number) => {
    const random = new Random(seed, 0);
    return Array.from({ length: 20 }, () => planRound(random, round));
  };
  assert.deepEqual(plan(1), plan(1));
  assert.notDeepEqual(plan(1), plan(2));
});

test("the faults of a round hit different nodes, the primary more often than not", () => {
  const random = new Random(3, 0);
  let primary = 0;
  for (let at = 0; at < 200; at++) {
    const plans = planRound(random, { ...round, primary: "c" });
    assert.equal(plans.length, plans.some(({ fault }) => wholeRound.includes(fault)) ? 1 : 2);
    assert.equal(new Set(plans.map(({ node }) => node)).size, plans.length);
    if (plans.some(({ node }) => node === "c")) primary++;
  }
  assert.ok(primary > 120, `${primary} of 200`);
});

test("no round has more faults than there are nodes", () => {
  const plans = planRound(new Random(4, 0), { ...round, nodes: ["a", "b", "c"], primary: "b", count: 7 });
  assert.deepEqual(plans.map(({ node }) => node).sort(), ["a", "b", "c"]);
});

test("a round wipes at most one disk, and fills only small disks", () => {
  const random = new Random(5, 0);
  for (let at = 0; at < 500; at++) {
    const plans = planRound(random, { ...round, faults: ["diskWiped", "fullDisk", "hostDies"], count: 4 });
    assert.ok(plans.filter(({ fault }) => fault === "diskWiped").length <= 1);
    for (const { fault, node } of plans) assert.ok(fault !== "fullDisk" || round.smallDisks.has(node), node);
  }
});

test("a disk loses WAL only in a round without other faults", () => {
  const random = new Random(9, 0);
  const rounds = Array.from({ length: 100 }, () => planRound(random, { ...round, faults: ["walLost", "diskWiped"] }));
  const sizes = rounds.filter((plans) => plans.some(({ fault }) => fault === "walLost")).map(({ length }) => length);
  assert.deepEqual([...new Set(sizes)], [1]);
});

test("with two data nodes, a disk is wiped only in a round without other faults", () => {
  const random = new Random(9, 0);
  const two: Round = { ...round, nodes: ["a", "b"], faults: ["diskWiped", "hostDies"] };
  const rounds = Array.from({ length: 100 }, () => planRound(random, two));
  const sizes = rounds.filter((plans) => plans.some(({ fault }) => fault === "diskWiped")).map(({ length }) => length);
  assert.deepEqual([...new Set(sizes)], [1]);
});

test("a round has each cluster-wide fault at most once, and never removes the primary", () => {
  const random = new Random(7, 0);
  for (let at = 0; at < 500; at++) {
    const plans = planRound(random, { ...round, count: 5 });
    const count = (...faults: FaultName[]) => plans.filter(({ fault }) => faults.includes(fault)).length;
    assert.ok(count("diskWiped", "memberLeaves") <= 1);
    assert.ok(count("failoverPaused") <= 1 && count("modeChanges") <= 1);
    assert.ok(!plans.some(({ fault, node }) => fault === "memberLeaves" && node === round.primary));
  }
});

test("every fault is eventually planned", () => {
  const random = new Random(8, 0);
  const plans = Array.from({ length: 500 }, () => planRound(random, round)).flat();
  assert.deepEqual([...new Set(plans.map(({ fault }) => fault))].sort(), [...faultNames].sort());
});

test("a node gets no fault if none of the remaining ones applies to it", () => {
  assert.deepEqual(planRound(new Random(6, 0), { ...round, faults: ["fullDisk"], smallDisks: new Set() }), []);
});
