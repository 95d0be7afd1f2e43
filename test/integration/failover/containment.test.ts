// Real agents with a bug in the proxies' periodic work, and with a rare one in the core.

import "../../support/features.js";
import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { poolerKeyDigest } from "../../../src/features/proxy/http/routes.js";
import type { Route } from "../../../src/features/proxy/state/route.js";
import { scramVerifier } from "../../../src/postgres/client/scram.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { configure } from "../../support/settings.js";

const { underLoad } = useCluster({ failoverTimeoutMs: 5000 });

const deadlineMs = 60_000;

/** Patches the installed bundle as Node.js loads it. The callback throws, and also leaves a timer and a promise that fail. */
const plantBugs = `
const { prototype } = require("node:module");
const compile = prototype._compile;
const bugs = 'setTimeout(() => { throw new Error("planted"); }); Promise.reject(new Error("planted")); throw new Error("planted");';
prototype._compile = function (source, ...rest) {
  return compile.call(this, source.replace(/beforeGossip\\(\\)\\{(?=[\\w$]+\\.notify\\(\\))/, "$&" + bugs), ...rest);
};
process.on("SIGUSR2", () => { throw new Error("a bug in the core"); });
`;

async function exitAndReturn(cluster: DemoCluster, name: string, signal: NodeJS.Signals): Promise<string> {
  const log = await watchLog(cluster, name);
  process.kill(cluster.node(name).agentPid() ?? assert.fail(`${name} has no agent`), signal);
  await waitFor(`a new agent on ${name}`, async () => /is up on port/.test(await log()), deadlineMs);
  await cluster.waitForHealthy(deadlineMs);
  return log();
}

underLoad(
  "a feature that throws on every node stops neither commits, a failover nor the proxies' route",
  async (cluster, load) => {
    const [module, program] = [join(cluster.directory, "bugs.cjs"), join(cluster.directory, "node")];
    await writeFile(module, plantBugs, { mode: 0o644 });
    await writeFile(program, `#!/bin/sh\nexec ${process.execPath} --require ${module} "$@"\n`, { mode: 0o755 });
    await configure(cluster, names(cluster), { "pg_replica.node_path": program });
    for (const name of names(cluster)) await exitAndReturn(cluster, name, "SIGKILL");
    const before = await standing(cluster);
    const others = names(cluster).filter((name) => name !== before.primary);
    const logs = await Promise.all(others.map((name) => watchLog(cluster, name)));

    const agent = await findAgent({ socket: cluster.node(before.primary).socketPath });
    const key = {
      digest: poolerKeyDigest("key"),
      users: [cluster.user],
      verifier: scramVerifier("lookup"),
      isNew: true,
    };
    await agent.call("admitPooler", key);
    const reports = async () => (await pgReplica(cluster, before.primary, "doctor", "--format", "json")).out;
    const finding = /an internal error has interrupted poolers: planted/g;
    await waitFor("doctor to report each node", async () => (await reports()).match(finding)?.length === 3, deadlineMs);

    await cluster.node(before.primary).killHost();
    await load.waitForClient(performance.now(), before.primary);
    const after = await standing(cluster, others);
    expectOnePromotion(before, after);
    const http = `http://127.0.0.1:${cluster.node(after.primary).httpPort}`;
    assert.equal((await fetch(`${http}/primary`)).status, 200);
    const body = JSON.stringify({ name: "app", revision: "", state: "serving", canWait: false });
    const headers = { authorization: "Bearer key", "content-type": "application/json" };
    const route = (await (await fetch(`${http}/pooler`, { method: "POST", headers, body })).json()) as Route;
    assert.deepEqual([route.status, route.primary?.name], ["open", after.primary]);
    for (const log of logs) {
      assert.equal((await log()).match(/interrupted poolers; .*Error: planted/g)?.length, 1);
      assert.match(await log(), /at .*beforeGossip/);
      assert.doesNotMatch(await log(), /the agent exited/);
    }
    cluster.node(before.primary).startHost();
    await settle(load, "unreplicated");
  },
);

underLoad("an exception in the core ends the primary's agent, and causes no failover", async (cluster, load) => {
  const before = await standing(cluster);
  const log = await exitAndReturn(cluster, before.primary, "SIGUSR2");
  assert.match(log, /the agent failed: Error: a bug in the core.*starting it again in 100 ms/s);
  assert.deepEqual((await standing(cluster)).token, before.token);
  await settle(load, "none");
});
