import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import type { RunContext } from "../../../../src/agent/steps/step.js";
import { upgradePlan } from "../../../../src/features/upgrade/agent/plan.js";
import { majorUpgrade } from "../../../../src/features/upgrade/agent/steps.js";

type Outcome = "staged" | "fails" | "late";

/** Runs the step "distribute" with standbys whose tasks end as given. The late ones outlast the pause. */
async function distribute(outcomes: Record<string, Outcome>, needsAllStandbys = false) {
  const standbys = Object.keys(outcomes);
  const choices = { primary: "a", standbys, droppedSlots: [], pauseLimitMs: 1050, timeoutMs: 1000 };
  const plan = upgradePlan({ from: 15, to: 18, needsAllStandbys, ...choices });
  const index = plan.steps.findIndex(({ action }) => action === "distribute");
  const reports = plan.steps.slice(0, index).map(() => ({ facts: { systemIdentifier: "1", pausedMs: 1000 } }));
  const members = ["a", ...standbys].map((name, at) => ({ id: at + 1, name, kind: "data" }));
  const gossip = new Map(members.map(({ id }) => [id, { gossip: { held: "" }, receivedAtMs: systemClock.now() }]));
  const answers = { staged: { result: {} }, fails: { failure: { message: "no" } }, late: { progress: "working" } };
  let isOver = false;
  const context = {
    clock: systemClock,
    id: { operation: 1, index },
    operation: { plan, reports },
    leader: { state: () => ({ members, leaseMs: 60_000 }), gossip },
    call: async (_: string, { node }: { node: string }) => answers[outcomes[node] ?? "late"],
    isObsolete: () => isOver,
  } as unknown as RunContext;
  const rules = majorUpgrade.steps.distribute;
  assert("observe" in rules);
  try {
    return (await rules.observe(context, { action: "distribute", node: "a", text: "" }, plan)).facts;
  } finally {
    isOver = true;
  }
}

test("an upgrade is rolled back if the pause reaches its limit before any standby is ready", async () => {
  await assert.rejects(distribute({ b: "late", c: "late" }), /the pause has reached its limit/);
  await assert.rejects(distribute({ b: "fails", c: "late" }), /the pause has reached its limit/);
});

test("an upgrade is rolled back if every standby fails", async () => {
  await assert.rejects(distribute({ b: "fails" }), /no standby could be upgraded: node "b": no/);
});

test("without consent to a clone, one standby that fails or is late rolls the upgrade back", async () => {
  await assert.rejects(distribute({ b: "staged", c: "fails" }, true), /node "c" could not be upgraded: no/);
  await assert.rejects(distribute({ b: "staged", c: "late" }, true), /the pause has reached its limit/);
});

test("a standby that fails or is late is left out if another is ready", async () => {
  assert.deepEqual(await distribute({ b: "staged", c: "late" }), { staged: ["b"] });
  assert.deepEqual(await distribute({ b: "fails", c: "staged" }), { staged: ["c"] });
});
