import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { type AgentFeature, agentFeatures, type FeatureMember } from "../../../src/agent/features.js";
import { RunningFeatures } from "../../../src/agent/running-features.js";
import { steadyCluster } from "../control/fixtures.js";

const listed = agentFeatures.parts;

function agentWith(rules: Pick<AgentFeature, "isInUse" | "hasLeftovers">) {
  const seen = { loads: 0, jobs: 0, isActive: true };
  const running = { node: {}, pollEveryMs: () => (seen.isActive ? 500 : null) };
  const load = async () => {
    seen.loads++;
    return { commands: {}, start: async () => running };
  };
  agentFeatures.fill([{ commands: [], load, ...rules }]);
  const { state } = steadyCluster();
  const every = () => {
    seen.jobs++;
    return () => seen.jobs--;
  };
  const member = { state: () => state } as FeatureMember;
  return { seen, features: new RunningFeatures({ ...member, periodic: { every } }, assert.fail) };
}

test("each feature declares exactly the commands and the steps that it loads", async () => {
  assert(listed.length > 0);
  for (const { commands, operation, load } of listed) {
    const code = await load();
    assert.deepEqual(Object.keys(code.commands), commands);
    assert.equal(code.steps === undefined, operation === undefined);
  }
});

test("an unused feature is not loaded, and looks for leftovers only once", async () => {
  let looks = 0;
  const { seen, features } = agentWith({ isInUse: () => false, hasLeftovers: async () => ++looks < 0 });
  features.stateChanged();
  features.announced();
  await settle();
  assert.deepEqual([seen.loads, seen.jobs, looks], [0, 0, 1]);
});

test("a drain waits for a feature that is loading, whose job then lasts only while it has work", async () => {
  const { seen, features } = agentWith({ isInUse: () => true });
  features.stateChanged();
  assert.equal(features.areKnown, false);
  await settle();
  assert.deepEqual([seen.loads, seen.jobs, features.areKnown], [1, 1, true]);
  seen.isActive = false;
  features.announced();
  assert.deepEqual([seen.loads, seen.jobs], [1, 0]);
});

test("a feature starts if it has leftovers, or cannot tell", async () => {
  for (const hasLeftovers of [async () => true, () => Promise.reject(new Error("locked"))]) {
    const { seen, features } = agentWith({ hasLeftovers });
    features.stateChanged();
    await settle();
    assert.equal(seen.loads, 1);
  }
});
