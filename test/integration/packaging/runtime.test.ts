// Strict overcommit charges a process for all of its private writable mappings,
// which the kernel reports as VmData under any setting.
// @postgres installed
import assert from "node:assert/strict";
import { chmodSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { bindir, temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { pgReplica } from "../../support/commands.js";

const directory = temporaryDirectory();
const [recorder, records] = [join(directory, "recorder.cjs"), join(directory, "records")];
writeFileSync(records, "");
writeFileSync(
  recorder,
  `const fs = require("node:fs");
  const [charge] = /VmData.*\\n/.exec(fs.readFileSync("/proc/self/status", "utf8"));
  const name = process.argv[process.argv[2] === "agent-task" ? 4 : 2];
  fs.appendFileSync(${JSON.stringify(records)}, [process.argv[1], name, charge].join(" "));`,
);
chmodSync(directory, 0o755);
chmodSync(recorder, 0o644);
chmodSync(records, 0o666);

const { scenario } = useCluster({
  program: ["env", `NODE_OPTIONS=--require=${recorder}`, join(bindir, "pg_replica")],
});
after(() => rmSync(directory, { recursive: true, force: true }));

function expectSmall(status: string): void {
  assert.ok(Number(/VmData:\s*(\d+) kB/.exec(status)?.[1]) < 256 * 1024, status);
}

scenario("strict overcommit charges the agent, its tasks and the command less than 256 MB each", async (cluster) => {
  const node = cluster.node("a");
  const pid = node.agentPid();
  const events = await fetch(`http://127.0.0.1:${node.httpPort}/events`);
  assert.equal(events.status, 200);
  await events.body?.cancel();
  await pgReplica(cluster, "a", "doctor");
  for (const name of ["init", "supervise", "prepare", "agent", "checkCloning"]) {
    const started = () => readFileSync(records, "utf8").match(new RegExp(`^.* ${name} VmData.*`, "gm")) ?? [];
    await waitFor(`a process for "${name}"`, () => started().length > 0);
    for (const record of started()) expectSmall(record);
  }
  expectSmall(readFileSync(`/proc/${pid}/status`, "utf8"));
});
