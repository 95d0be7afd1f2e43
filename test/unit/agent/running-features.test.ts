import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { partScope } from "../../../src/agent/adapters/part-scope.js";
import { type AgentFeature, agentFeatures, once } from "../../../src/agent/features.js";
import { RunningFeatures } from "../../../src/agent/running-features.js";
import { Containment } from "../../../src/agent/runtime/containment.js";
import { Scheduler } from "../../../src/agent/runtime/scheduler.js";
import { steadyCluster } from "../control/fixtures.js";

const listed = agentFeatures.parts;

function agentWith(rules: Pick<AgentFeature, "isInUse" | "hasLeftovers" | "protectsData">) {
  const seen = { loads: 0, polls: 0, isActive: true, isBroken: false, warnings: 0 };
  const running = { node: {}, poll: () => seen.polls++, pollEveryMs: 500, hasWork: () => seen.isActive };
  const load = once(async () => {
    seen.loads++;
    if (seen.isBroken) throw new Error("too many open files");
    return { commands: {}, start: async () => running };
  });
  agentFeatures.fill([{ name: "backups", commands: [], load, ...rules }]);
  const { state } = steadyCluster();
  let nowMs = 0;
  const clock = { now: () => nowMs };
  const periodic = new Scheduler(clock.now);
  const log = { warning: () => seen.warnings++ };
  const containment = new Containment({ log, clock, scope: partScope } as never);
  const part = (name: string) => containment.part(name);
  const features = new RunningFeatures({ state: () => state, clock, periodic, log, part, server: {} } as never);
  const pass = async (ms: number) => {
    for (const endMs = nowMs + ms; nowMs < endMs; await settle()) {
      nowMs += 500;
      periodic.tick(500);
      features.beforeGossip();
    }
  };
  return { seen, features, containment, pass };
}

test("each feature declares exactly the commands and the steps that it loads", async () => {
  assert(listed.length > 0);
  for (const { commands, operation, load } of listed) {
    const code = await load();
    assert.deepEqual(Object.keys(code.commands), commands);
    assert.equal(code.steps === undefined, operation === undefined);
  }
});

test("an unused feature is not loaded, and checks for leftovers only once", async () => {
  let checks = 0;
  const { seen, features } = agentWith({ isInUse: () => false, hasLeftovers: async () => ++checks < 0 });
  features.stateChanged();
  features.beforeGossip();
  await settle();
  assert.deepEqual([seen.loads, seen.polls, checks], [0, 0, 1]);
});

test("a drain waits for a feature that is loading, whose job then lasts only while it has work", async () => {
  const { seen, features, pass } = agentWith({ isInUse: () => true });
  features.stateChanged();
  assert.equal(features.areKnown, false);
  await settle();
  assert.deepEqual([seen.loads, seen.polls, features.areKnown], [1, 1, true]);
  await pass(1000);
  assert.equal(seen.polls, 3);
  seen.isActive = false;
  await pass(5000);
  assert.deepEqual([seen.loads, seen.polls], [1, 4]);
});

test("the node's facts are stale while a feature that protects data is starting or failing", async () => {
  const { seen, features, pass } = agentWith({ isInUse: () => true, protectsData: true });
  seen.isBroken = true;
  features.stateChanged();
  assert.equal(features.areFactsStale, true, "it is starting");
  await pass(500);
  assert.equal(features.areFactsStale, true, "it has failed");
  seen.isBroken = false;
  await pass(70_000);
  assert.equal(features.areFactsStale, false);

  const other = agentWith({ isInUse: () => true });
  other.seen.isBroken = true;
  await other.pass(1000);
  assert.equal(other.features.areFactsStale, false);
});

test("a feature that fails to load is reported once, blocks no switchover, and starts when it can", async () => {
  const { seen, features, containment, pass } = agentWith({ hasLeftovers: async () => true });
  seen.isBroken = true;
  await pass(3000);
  assert.deepEqual([seen.loads, seen.warnings, features.areKnown], [2, 1, true]);
  assert.match(containment.findings[0]?.problem ?? "", /backups: too many open files/);
  seen.isBroken = false;
  await pass(1000);
  assert.equal(features.running.length, 1);
  await pass(60_000);
  assert.deepEqual(containment.findings, []);
});

test("a feature starts if it has leftovers, or cannot tell", async () => {
  for (const hasLeftovers of [async () => true, () => Promise.reject(new Error("locked"))]) {
    const { seen, features } = agentWith({ hasLeftovers });
    features.stateChanged();
    await settle();
    assert.equal(seen.loads, 1);
  }
});
