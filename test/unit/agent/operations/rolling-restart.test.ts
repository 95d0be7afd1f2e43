import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandError } from "../../../../src/agent/errors.js";
import { advance } from "../../../../src/agent/operations/advance.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import type { RestartStep } from "../../../../src/control/state/operations/rolling-restart.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { SteppedClock } from "../stepped-clock.js";

const view = primaryView({ primary: "a", members: ["a", "b"].map((name, at) => fakeMember(at + 1, name, {})) });

/** Returns the type of the entry that a plan with this one step produces first, or the code of its failure. */
async function outcomeOf(step: RestartStep, standby: object, preflightCode?: string) {
  const clock = new SteppedClock();
  const call = async (command: string, { node }: Readonly<Record<string, unknown>>) => {
    if (command === "preflight" && preflightCode !== undefined) throw new CommandError(preflightCode, "no");
    const self = { ...view.self, name: node, state: "streaming", flushLsn: "0/200", replayLsn: "0/100" };
    return command === "nodeView" ? { ...view, self: { ...self, ...(node === "b" && standby) } } : view;
  };
  const operation = newOperation(1, { kind: "rollingRestart", primary: "a", timeoutMs: 1000, steps: [step] }, "ann", 0);
  const entry = await clock.finish(advance(operation, { clock, call, isObsolete: () => false }));
  return entry?.type === "abortOperation" ? entry.failure?.code : entry?.type;
}

test("a rolling restart does not switch over from a primary whose restart would be refused", async () => {
  const step = { action: "switchover", node: "a", to: "b", text: "switch over" } as const;
  assert.equal(await outcomeOf(step, {}), "beginStep");
  assert.equal(await outcomeOf(step, {}, "not-ready"), "not-ready");
  assert.equal(await outcomeOf(step, {}, "unreachable"), "beginStep");
});

test("a rolling restart does not wait for replay that only the standby's restart can resume", async () => {
  const step = { action: "awaitReplay", node: "b", text: "wait for b" } as const;
  assert.equal(await outcomeOf(step, { replayPaused: true, pendingRestart: true }), "completeStep");
  assert.equal(await outcomeOf(step, { replayPaused: false, pendingRestart: true }), "timeout");
  assert.equal(await outcomeOf(step, { replayLsn: "0/200" }), "completeStep");
});

test("a rolling restart stops waiting for its switchover when the cluster is demoted", async () => {
  const clock = new SteppedClock();
  const history = [{ index: 1, kind: "handover", text: "" }];
  const call = async () => ({ ...view, history, standbyCluster: { leader: "b" } });
  const steps = [{ action: "switchover", node: "a", to: "b", text: "switch over" }] as const;
  const operation = newOperation(1, { kind: "rollingRestart", primary: "a", timeoutMs: 1000, steps }, "ann", 0);
  const baseline = { startedAt: "1", timeline: 1, historyIndex: 0 };
  const entry = await clock.finish(advance({ ...operation, baseline }, { clock, call, isObsolete: () => false }));
  assert.equal(entry?.type === "abortOperation" && entry.failure?.code, "other-primary");
});
