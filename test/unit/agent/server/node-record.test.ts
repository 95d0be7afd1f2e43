import assert from "node:assert/strict";
import { test } from "node:test";
import { NodeRecord } from "../../../../src/agent/server/node-record.js";
import { emptyNodeState } from "../../../../src/storage/node-state.js";

const token = { term: 2, index: 5 };

/** Returns a function that starts an agent in the given boot, always on the same state directory. */
function machine(): (bootId: string) => NodeRecord {
  let nodeState = emptyNodeState;
  const writeNodeState = async (state: typeof nodeState) => {
    nodeState = state;
  };
  return (bootId) => new NodeRecord({ nodeState, bootId, store: { writeNodeState } });
}

test("renouncing a token does not hide that its lease was held in another boot", async () => {
  const start = machine();
  await start("first").savePromotion(token);
  await start("second").renounce(token);
  assert.equal(start("second").isPromotedInThisBoot, false);
});

test("a lease belongs to no boot between a restart permit and its claim", async () => {
  const start = machine();
  await start("first").savePromotion(token);
  await start("first").saveLeaseBoot(false);
  assert.equal(start("first").isPromotedInThisBoot, false);
  await start("second").saveLeaseBoot(true);
  assert.deepEqual([start("first").isPromotedInThisBoot, start("second").isPromotedInThisBoot], [false, true]);
});
