// The standalone executable on a host without Node.js, where it is the command, the service and the agent.
// @postgres installed
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { createCluster } from "../../harness/cluster.js";
import { bindir, pgConfig, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { command, pgReplica } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";

const directory = temporaryDirectory();
const root = join(directory, "root");
const program = join(root, bindir, "pg_replica");
let cluster: DemoCluster | null = null;

const isShared = "node_shared" in process.config.variables && process.config.variables.node_shared === true;
const skip = isShared && "a Node.js that is built as a shared library cannot embed a program";

before(() => {
  if (isShared) return;
  chmodSync(directory, 0o755);
  const make = ["-s", "standalone", "install-standalone", `STANDALONE=${directory}/pg_replica`, `DESTDIR=${root}`];
  execFileSync("make", make, { stdio: ["ignore", "ignore", "inherit"] });
});
after(async () => {
  await cluster?.destroy();
  rmSync(directory, { recursive: true, force: true });
});

test("install-standalone installs one program, and no JavaScript", { skip }, () => {
  assert.deepEqual(readdirSync(join(root, pgConfig("--sharedir"), "pg_replica")), ["move-functions.sh"]);
  assert(existsSync(join(root, pgConfig("--pkglibdir"), "pg_replica.so")));
  const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
  const reported = execFileSync(program, ["--version"], { encoding: "utf8", env: { PATH: "/nowhere" } });
  assert.equal(reported.trim(), version);
});

test("a cluster is created and fails over without Node.js", { skip }, async () => {
  // flock is the only system program that it needs.
  const tools = join(directory, "tools");
  mkdirSync(tools);
  symlinkSync(execFileSync("sh", ["-c", "command -v flock"], { encoding: "utf8" }).trim(), join(tools, "flock"));
  const host = () => ({ address: "127.0.0.1", environment: { PATH: tools } });
  cluster = await createCluster({
    directory: join(directory, "c"),
    program: [program],
    host,
  });
  await cluster.start();
  assert.doesNotMatch(
    await cluster.node("a").logTail(5000),
    /ERROR|Warning/,
    "the first start logs no errors or warnings",
  );
  for (const node of cluster.nodes) {
    const pid = node.agentPid();
    assert.equal(readlinkSync(`/proc/${pid}/exe`), program);
    assert.deepEqual(readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0"), [program, "agent", ""]);
  }
  await crashWhenReplicated(cluster, "a");
  await cluster.waitForPrimary(["b", "c"]);
  await cluster.waitForHealthy();
  const { code, out } = await command(cluster, "list", "--socket", cluster.node("a").socketPath, "-f", "json");
  assert.equal(code, 0);
  assert.equal((JSON.parse(out) as { members: unknown[] }).members.length, 3);

  // A stream, a change and a task, none of which may need WebAssembly or another program.
  const { httpPort, pgdata } = cluster.node("a");
  const events = await fetch(`http://127.0.0.1:${httpPort}/events`);
  assert.equal(events.status, 200);
  await events.body?.cancel();
  assert.equal((await fetch(`http://127.0.0.1:${httpPort}/pooler`, { method: "POST", body: "{" })).status, 400);
  writeFileSync(join(pgdata, "stray-file"), "", { mode: 0 });
  const running = cluster;
  const isFound = async () => (await pgReplica(running, "a", "doctor")).out.includes("stray-file");
  await waitFor("doctor to find the unreadable file", isFound, 60_000, 1000);
});
