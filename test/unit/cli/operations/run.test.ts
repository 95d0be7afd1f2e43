import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { findAgent } from "../../../../src/cli/client/agent-client.js";
import { CliError } from "../../../../src/cli/errors.js";
import { runOperation } from "../../../../src/cli/operations/run.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import type { Operation, Plan } from "../../../../src/control/state/operations/record.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { fakeTerminal, startFakeAgent } from "../fake-agent.js";

const plan: Plan = {
  kind: "rollingRestart",
  primary: "a",
  timeoutMs: 5000,
  steps: ["b", "c"].map((node) => ({ action: "restart", node, text: `restart ${node}` })),
};
const view = primaryView({
  primary: "a",
  members: ["a", "b", "c"].map((name, at) => fakeMember(at + 1, name, {})),
});

async function run(t: TestContext, answer: Parameters<typeof startFakeAgent>[0], timeoutMs = plan.timeoutMs) {
  const agent = await startFakeAgent(answer);
  t.after(() => agent.stop());
  const terminal = fakeTerminal();
  await runOperation(await findAgent({ socket: agent.path }), { ...plan, timeoutMs }, terminal);
  return terminal.lines.filter((line) => !line.startsWith("note: "));
}

test("the CLI runs the steps itself if the cluster has no secret", async (t) => {
  const restarts: unknown[] = [];
  const printed = await run(t, (command, { node, step }) => {
    if (command === "startOperation") throw new CliError("not-authenticated", "no secret");
    if (command === "view") return view;
    if (command === "restart") return String(restarts.push(step ?? node));
    const postmasterStartTime = String(restarts.includes(node));
    return { ...view, self: { ...view.self, name: node, state: "streaming", postmasterStartTime } };
  });
  assert.deepEqual(restarts, ["b", "c"]);
  assert.deepEqual(printed, ["b was restarted", "c was restarted"]);
});

/** An agent whose operation has the given record from its start. The answer to the start is lost. */
function recording(change: Partial<Operation>, quorum = true): Parameters<typeof startFakeAgent>[0] {
  const operations: Operation[] = [];
  return (command, args) => {
    if (command === "view") return { ...view, quorum, operations };
    operations.push({ ...newOperation(operations.length + 1, args.plan as Plan, "ann", 0), ...change });
    throw new CliError("lost", "the leader changed");
  };
}

test("the CLI follows an operation whose start was not acknowledged, and prints its reports", async (t) => {
  const reports = ["one", "two"].map((message) => ({ messages: [message], warnings: [] }));
  assert.deepEqual(await run(t, recording({ status: "succeeded", reports })), ["one", "two"]);
});

test("a refused step exits with the status of the refusal, and a failed or canceled one with 1", async (t) => {
  const failed = (isRefusal: boolean) =>
    recording({ status: "failed", failure: { code: "not-ready", message: "no", hint: "Fix it.", isRefusal } });
  await assert.rejects(run(t, failed(true)), { exitCode: 2, message: "no", hint: "Fix it." });
  await assert.rejects(run(t, failed(false)), { exitCode: 1, message: "no" });
  await assert.rejects(run(t, recording({ status: "canceled", canceledBy: "bob" })), {
    exitCode: 1,
    message: /by bob/,
  });
});

test("the CLI stops following an operation through a node that has no majority", async (t) => {
  await assert.rejects(run(t, recording({}, false), 1), { exitCode: 1, message: /cannot reach a majority/ });
});
