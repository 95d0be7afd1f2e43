import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { dispatch, type Receiver } from "../../../../src/agent/api/dispatch.js";
import { ConfigApplier, type ConfigContext } from "../../../../src/agent/config/applier.js";
import { answerRpc, type RpcServerContext } from "../../../../src/agent/peers/rpc-server.js";
import type { CommandContext } from "../../../../src/agent/requests/context.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import { commands } from "../commands/all-commands.js";
import { runCommand } from "../commands/fake-context.js";

const document = { postgresql: { parameters: { archive_command: "true" } } };
const state = () => ({
  ...emptyControlState(),
  config: { version: 1, atMs: 0, by: "a", summary: "", document, earlier: [] },
});
const context = { clock: systemClock, state } as unknown as CommandContext;

function nodeWithoutSecret(settings: object) {
  return {
    ...context,
    selfName: "a",
    config: () => settings,
    log: new Logger(() => undefined),
    sendGossip: () => undefined,
    isServerUp: () => true,
    readBarrier: { caughtUp: true },
    network: { isAuthenticated: () => false },
    configuration: { confirmStart: async () => undefined, isInstalled: async () => false, install: assert.fail },
  } as unknown as ConfigContext;
}

test("without a secret, parameters are neither proposed, installed nor shown to clients", async () => {
  const node = nodeWithoutSecret({ httpConfigTokenFile: "" });
  await assert.rejects(runCommand(context, "configChange", { allow: { network: "all" } }, node), {
    code: "not-authenticated",
  });
  const applier = new ConfigApplier(node);
  applier.poll();
  await setImmediate();
  assert.match(applier.findings[0]?.problem ?? "", /secret_file is not set/);
  const run: RpcServerContext["command"] = (...call) => dispatch({} as Receiver, ...call);
  for (const [command] of Object.entries(commands).filter(([, { permission }]) => permission === "admin")) {
    const answer = await answerRpc(
      { isAuthenticated: false, command: run } as RpcServerContext,
      { kind: "command", command, args: {} },
      { certifies: () => true },
    );
    assert.equal(answer.ok || answer.code, "not-authenticated");
  }
});
