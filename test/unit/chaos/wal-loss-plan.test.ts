import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { damageKinds, planWalLoss, type WalLossPlan, type WalLossScene } from "../../chaos/wal-loss/plan.js";

const layouts = [
  ["a", "b"],
  ["a", "b", "c"],
  ["a", "b", "c", "d", "e"],
];

function plans(changes: Partial<WalLossScene>): WalLossPlan[] {
  const random = new Random(1, 0);
  const scene = { nodes: ["a", "b", "c"], primary: "a", victim: "a", canLosePower: true, isAsync: false, ...changes };
  return Array.from({ length: 20_000 }, () => planWalLoss(random, scene));
}

test("each kind of damage meets each crash, with and without a reconnection and a slow recovery", () => {
  for (const victim of ["a", "b"]) {
    const combinations = plans({ victim }).map(({ damage, crash, reconnectsMs, slow }) =>
      [damage, crash, reconnectsMs === null, slow.length === 0].join(),
    );
    assert.equal(new Set(combinations).size, damageKinds.length * 4 * 2 * 2);
  }
});

test("in every layout, a node other than the victim has a good copy", () => {
  for (const nodes of layouts) {
    for (const victim of ["a", "b"]) {
      assert(plans({ nodes, victim }).every(({ holders }) => holders.length > 0 && !holders.includes(victim)));
    }
  }
});

test("a minority lags, or all standbys do if the primary is the victim", () => {
  const counts = (changes: Partial<WalLossScene>) =>
    [...new Set(plans(changes).map(({ lagging }) => lagging.length))].sort();
  assert.deepEqual(
    layouts.map((nodes) => counts({ nodes, victim: "b" })),
    [[0], [1], [2]],
  );
  assert.deepEqual(
    layouts.map((nodes) => counts({ nodes })),
    [
      [0, 1],
      [1, 2],
      [2, 4],
    ],
  );
});

test("the power fails only on disks that can lose it", () => {
  const crashes = new Set(plans({ canLosePower: false }).map(({ crash }) => crash));
  assert.deepEqual([...crashes].sort(), ["hostDies", "postmasterDies"]);
});
