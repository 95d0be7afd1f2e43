import assert from "node:assert/strict";
import { readFile, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { readVoteOnlyConfig, saveVoteOnlyConfig } from "../../../../src/agent/adapters/vote-only-config.js";
import { witnessConfig } from "../../../../src/cli/service/witness.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import { migrateNode } from "../../../../src/storage/index.js";
import { temporaryDir } from "../../storage/helpers.js";

function configOf(stateDir: string): AgentConfig {
  const flags = { nodeId: "b", peers: "a=h1:7400,b=h2:7400", raftPort: 7400, httpPort: 8008, listenAddresses: "*" };
  const { kind: _, ...config } = witnessConfig({ ...flags, stateDir, logLevel: "info", maximumLagOnFailover: 1 });
  return {
    ...config,
    advertiseDsn: "host=h2 password=hidden-1",
    markerKey: "hidden-2",
    onRoleChange: "tell --key hidden-3",
    prePromote: "ask --key hidden-4",
    secretFile: "secret",
  };
}

test("a vote-only agent gets the node's configuration with the paths of secrets but no secrets", async (t) => {
  const stateDir = await temporaryDir(t);
  await saveVoteOnlyConfig(configOf(stateDir));
  const path = join(stateDir, "rejoin.agent");
  assert.equal((await stat(path)).mode & 0o777, 0o600);
  assert.doesNotMatch(await readFile(path, "utf8"), /hidden/);
  const config = await readVoteOnlyConfig(stateDir, "rejoin");
  assert.deepEqual(
    [config.nodeId, config.raftPort, config.httpPort, config.secretFile, config.standsInFor, config.bootstrap],
    ["b", 7400, 8008, "secret", "rejoin", false],
  );
});

test("settings that 0.1.0 lacks are completed by the migration", async (t) => {
  const stateDir = await temporaryDir(t);
  const completed = {
    preSwitchover: "",
    drainTimeoutMs: -1,
    unresponsiveTimeoutMs: 15_000,
    crashRecoveryTimeoutMs: 30_000,
    hasDefaultLagSize: false,
    failoverDelayMs: 4000,
    leaseWaitMs: 0,
    restartAfterUpdate: "off",
  };
  const old = Object.fromEntries(Object.entries(configOf(stateDir)).filter(([name]) => !(name in completed)));
  await writeFile(join(stateDir, "rejoin.agent"), JSON.stringify(old));
  await migrateNode({ stateDir });
  const config = await readVoteOnlyConfig(stateDir, "rejoin");
  assert.deepEqual(config, { ...old, ...completed, standsInFor: "rejoin" });
});

test("a configuration that is missing or not understood is an error that names the file", async (t) => {
  const stateDir = await temporaryDir(t);
  await assert.rejects(readVoteOnlyConfig(stateDir, "rejoin"), {
    code: "no-configuration",
    message: /could not use file .*rejoin\.agent/,
  });
  for (const text of ["{", "{}", '{"nodeId":1}']) {
    await writeFile(join(stateDir, "rejoin.agent"), text);
    await assert.rejects(readVoteOnlyConfig(stateDir, "rejoin"), { code: "no-configuration" });
  }
});
