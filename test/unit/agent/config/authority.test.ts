import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { privilegedCommands, requireSuperuserCheck } from "../../../../src/agent/commands/authority.js";
import type { CommandContext } from "../../../../src/agent/commands/context.js";
import { ConfigApplier } from "../../../../src/agent/config/applier.js";
import { handleConfigCommand } from "../../../../src/agent/config/commands.js";
import { answerGuest, type GuestContext } from "../../../../src/agent/peers/guests.js";
import { systemClock } from "../../../../src/agent/process/system-clock.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { emptyControlState } from "../../../../src/control/consensus/state.js";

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
    announce: () => undefined,
    isServerUp: () => true,
    readBarrier: { caughtUp: true },
    network: { isAuthenticated: () => false },
    configuration: { confirmStart: async () => undefined, isInstalled: async () => false, install: assert.fail },
  } as unknown as Parameters<typeof handleConfigCommand>[0];
}

test("without a secret, parameters are neither proposed, installed nor shown to guests", async () => {
  const node = nodeWithoutSecret({ httpConfigTokenFile: "" });
  await assert.rejects(handleConfigCommand(node, context, "configChange", { allow: { network: "all" } }), {
    code: "not-authenticated",
  });
  const applier = new ConfigApplier(node);
  applier.poll();
  await setImmediate();
  assert.match(applier.findings[0]?.problem ?? "", /secret_file is not set/);
  for (const command of privilegedCommands) {
    const answer = await answerGuest(
      { isAuthenticated: false } as GuestContext,
      { kind: "command", command, args: {} },
      { certifies: () => true },
    );
    assert.equal(answer.ok || answer.code, "not-authenticated");
  }
});

test("an agent beside the 0.1.0 library, which has no superuser check, refuses privileged commands", () => {
  for (const command of [
    "configGet",
    "configChange",
    "configValidate",
    "admitPooler",
    "configurePooler",
    "createToken",
    "signCertificate",
    "inheritedConfig",
  ]) {
    assert.throws(() => requireSuperuserCheck(command, { nodeId: "a" }), { code: "old-member" });
    requireSuperuserCheck(command, { nodeId: "a", httpConfigTokenFile: "" });
  }
  requireSuperuserCheck("restart", { nodeId: "a" });
});

test("no privileged command can be granted in SQL", () => {
  const [, list] = /grantable\[\] = \{(.*?)\}/s.exec(readFileSync("extension/socket_call.c", "utf8")) ?? assert.fail();
  for (const command of JSON.parse(`[${list}]`)) assert(!privilegedCommands.has(command), command);
});
