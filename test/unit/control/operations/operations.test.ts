import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { forceQuorum } from "../../../../src/control/membership/force-quorum.js";
import { conflictOf } from "../../../../src/control/operations/conflict.js";
import { operationFindings, operationsView } from "../../../../src/control/operations/view.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { type Plan, planSchema } from "../../../../src/control/state/operations/record.js";
import { parse } from "../../../../src/control/values/schema.js";
import { operationBody } from "../../../../src/http/operation-body.js";
import { type Cluster, steadyCluster } from "../fixtures.js";

const plan: Plan = {
  kind: "rollingRestart",
  primary: "a",
  timeoutMs: 1000,
  steps: [
    { action: "restart", node: "b", text: "restart b" },
    { action: "switchover", node: "a", to: "b", text: "switch over" },
  ],
};
const baseline = { startedAt: "1", timeline: 2, historyIndex: 0 };
const failure = { code: "timeout", message: "b did not return", hint: "See its log.", isRefusal: false };

const at = (index: number, operation = 1) => ({ operation, index });
const start = (id = 1) => ({ type: "startOperation", id, plan, requestedBy: "ann" }) as const;
const begin = (index: number): CommandBody => ({ type: "beginStep", step: at(index), baseline });
const complete = (index: number, id = 1): CommandBody => ({
  type: "completeStep",
  step: at(index, id),
  report: { messages: ["done"], warnings: [] },
});
const fail: CommandBody = { type: "abortOperation", step: at(0), failure };
const abort: CommandBody = { type: "abortOperation", step: at(0), failure: null };
const cancel: CommandBody = { type: "cancelOperation", id: 1, requestedBy: "bob" };

function after(...commands: CommandBody[]) {
  const cluster = steadyCluster();
  for (const command of commands) cluster.apply(command);
  return cluster;
}
const newest = ({ state }: Cluster) => operationBody(state.operations!.at(-1)!);

test("an operation succeeds when its last step completes, and history records its start and end", () => {
  const cluster = after(start(), begin(0), complete(0));
  assert.deepEqual(
    newest(cluster).steps.map(({ status, messages }) => [status, messages]),
    [
      ["succeeded", ["done"]],
      ["running", []],
    ],
  );
  cluster.apply(complete(1));
  assert.deepEqual([newest(cluster).status, newest(cluster).current_step], ["succeeded", null]);
  assert.deepEqual(
    cluster.state.history.slice(-2).map(({ text }) => text),
    ["Operation 1 (rolling restart) was started by ann.", "Operation 1 (rolling restart) succeeded."],
  );
});

test("late and repeated entries are refused", () => {
  const cluster = after(start(), begin(0));
  for (const entry of [begin(0), begin(1), complete(1), complete(0, 2), abort]) cluster.refused(entry, "stale-step");
  cluster.apply(complete(0));
  for (const entry of [begin(0), complete(0), fail]) cluster.refused(entry, "stale-step");
  cluster.apply(complete(1));
  cluster.refused(complete(2), "stale-step");
  cluster.refused(start(), "in-progress");
});

test("an operation does not start without steps, or during another operation, a switchover or a failover", () => {
  after().refused({ ...start(), plan: { ...plan, steps: [] } }, "bad-request");
  after(start()).refused(start(2), "in-progress");
  after(start(), cancel).refused(start(2), "in-progress");
  const cluster = after();
  cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  cluster.refused(start(), "in-progress");
  cluster.begin();
  cluster.refused(start(), "in-progress");
});

test("during an operation, only the step that has begun may make a planned change", () => {
  const codes = (...commands: CommandBody[]) =>
    [undefined, at(0), at(1), at(0, 2)].map((step) => conflictOf(after(...commands).state, step)?.code ?? "allowed");
  const stale = "stale-step";
  assert.deepEqual(codes(), ["allowed", stale, stale, stale]);
  assert.deepEqual(codes(start()), ["in-progress", stale, stale, stale]);
  assert.deepEqual(codes(start(), begin(0)), ["in-progress", "allowed", stale, stale]);
  assert.deepEqual(codes(start(), begin(0), cancel), ["in-progress", stale, stale, stale]);
  assert.deepEqual(codes(start(), begin(0), fail), ["allowed", stale, stale, stale]);
});

test("the switchover of a canceled step is refused, but an automatic one and a failover are not", () => {
  const cluster = after(start(), complete(0), begin(1), cancel);
  const handover = { type: "handover", from: cluster.first, target: 2 } as const;
  cluster.refused({ ...handover, step: at(1) }, "stale-step");
  cluster.apply({ ...handover, why: "its disk is full" });
  cluster.begin();
});

test("a canceled operation begins no step, and ends when its runner says so", () => {
  const cluster = after(start(), cancel, cancel);
  cluster.refused(begin(0), "stale-step");
  assert.equal(newest(cluster).status, "canceling");
  cluster.apply(abort);
  assert.equal(newest(cluster).summary, "operation 1 (rolling restart) was canceled at step 1 of 2 (restart b) by bob");
  assert.equal(newest(after(start(), cancel, complete(0))).status, "canceling");
  after().refused(cancel, "no-operation");
  after(start(), complete(0), complete(1)).refused(cancel, "no-operation");
});

test("only the last 10 operations are kept", () => {
  const cluster = after();
  for (let id = 1; id <= 12; id++)
    for (const entry of [start(id), complete(0, id), complete(1, id)]) cluster.apply(entry);
  assert.deepEqual(
    cluster.state.operations?.map(({ id }) => id),
    [3, 4, 5, 6, 7, 8, 9, 10, 11, 12],
  );
});

test("a snapshot keeps the record, and has no field for it before the first operation", () => {
  assert.doesNotMatch(new TextDecoder().decode(encodeState(after().state)), /operations/);
  const cluster = after(start(), fail, cancel, start(2), { type: "beginStep", step: at(0, 2), baseline });
  const handover = { type: "handover", from: cluster.first, target: 2, step: at(0, 2) } as const;
  cluster.apply(handover);
  assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
});

test("force-quorum cancels the active operation", () => {
  const { state } = after(start(), begin(0));
  const forced = forceQuorum(state, { selfId: 1, incarnation: "new", clusterId: "new", index: 99, atMs: 5 });
  assert.deepEqual([forced.operations?.[0]?.status, conflictOf(forced)], ["canceled", null]);
});

test("doctor warns of a failure until it is dismissed or superseded, and of an operation that does not advance", () => {
  const problems = (wallMs: number, ...commands: CommandBody[]) =>
    operationFindings(operationsView(after(...commands).state, wallMs)).map(({ problem }) => problem);
  assert.deepEqual(problems(1, start(), fail), [
    "operation 1 (rolling restart) failed at step 1 of 2 (restart b): b did not return",
  ]);
  assert.deepEqual(problems(1, start(), fail, cancel), []);
  assert.deepEqual(problems(1, start(), fail, start(2)), []);
  assert.deepEqual(problems(62_000, start()), []);
  assert.match(problems(63_000, start()).join(), /is at step 1 of 2 \(restart b\), and has not advanced for 63 s/);
  assert.deepEqual(problems(1e9, start(), complete(0), complete(1)), []);
});

test("a plan is refused if it is too long, waits too long or has control characters", () => {
  const [step] = plan.steps;
  for (const [change, expected] of [
    [{ steps: [{ ...step, text: "x".repeat(501) }] }, /steps\.0\.text: expected one line/],
    [{ steps: [{ ...step, text: "\u001b[2J" }] }, /expected one line/],
    [{ steps: Array(257).fill(step) }, /at most 256 steps/],
    [{ timeoutMs: 3_600_001 }, /at most an hour/],
    [{ drain: { timeoutMs: 3_600_001, force: false } }, /at most an hour/],
  ] as const) {
    assert.throws(() => parse(planSchema, { ...plan, ...change }, "plan"), expected);
  }
  assert.equal(parse(planSchema, { ...plan, timeoutMs: 3_600_000 }, "plan").timeoutMs, 3_600_000);
});
