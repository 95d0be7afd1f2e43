import assert from "node:assert/strict";
import { test } from "node:test";
import type { AgentClient } from "../../../../src/cli/client/agent-client.js";
import { CliError } from "../../../../src/cli/errors.js";
import { runReinit } from "../../../../src/cli/manage/node-change.js";
import { realTerminal } from "../../../../src/cli/output/terminal.js";
import { fakeMember, primaryView, standbyView } from "../../http/fake-view.js";

/**
 * Runs reinit for a node that reports `states` in turn, and returns the state in which each request found it.
 * A state can be followed by "@" and the server's start time.
 */
async function requestsTo(states: string[], wait = false): Promise<string[]> {
  const members = [fakeMember(1, "a", { role: "primary" }), fakeMember(2, "b", { role: "stopped" })];
  const requests: string[] = [];
  let state = "";
  const call = async (command: string) => {
    if (command === "reinit") return String(requests.push(state));
    if (command !== "nodeView") return primaryView({ primary: "a", members });
    state = states.shift() ?? assert.fail("the command has not ended");
    if (state === "no agent") throw new CliError("unreachable", "b: connection refused");
    const [name, postmasterStartTime = null] = state.split("@");
    return { ...standbyView(), self: { ...standbyView().self, state: name, postmasterStartTime } };
  };
  const terminal = { ...realTerminal(), print: () => undefined, note: () => undefined };
  const options = { yes: true, dryRun: false, wait, deadlineMs: 60_000 };
  await runReinit({ where: "a", remote: false, call } as AgentClient, "b", options, terminal);
  assert.deepEqual(states, []);
  return requests;
}

test("reinit waits for the agent of a failing server, and asks again if that agent exits with the request", async () => {
  const requests = await requestsTo(["no agent", "starting", "no agent", "stopped", "rejoining"]);
  assert.deepEqual(requests, ["starting", "stopped"]);
});

test("reinit asks once if the re-clone begins, or if the server is running", async () => {
  assert.deepEqual(await requestsTo(["stopped", "no agent", "rejoining"]), ["stopped"]);
  assert.deepEqual(await requestsTo(["streaming"]), ["streaming"]);
});

test("reinit --wait does not take a server that was only starting for the re-cloned one", async () => {
  await requestsTo(["starting", "streaming@1", "streaming@1", "rejoining", "streaming@2"], true);
  await requestsTo(["starting", "no agent", "streaming@2", "streaming@2"], true);
});
