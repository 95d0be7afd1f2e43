// The agent's files are removed or replaced under a running server, as in an upgrade or a downgrade.
// @postgres installed
import assert from "node:assert/strict";
import { readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { pgConfig, temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { pgReplica } from "../../support/commands.js";
import { currentBuild, Installation } from "./installation.js";

const root = temporaryDirectory();
const installation = new Installation(root);
const share = join(root, pgConfig("--sharedir"), "pg_replica");
const { scenario } = useCluster(
  { names: ["a"], host: () => ({ address: "127.0.0.1", bindir: installation.bindir }) },
  async () => {
    await installation.create();
    await installation.install(currentBuild);
  },
);
after(() => rm(root, { recursive: true, force: true }));

const bundleOf = async (node: DemoNode) =>
  (await readFile(`/proc/${node.agentPid()}/cmdline`, "utf8")).split("\0").at(-3);

/** Requires the status page, a feature's command, and a finding that only a task can make. */
async function useRareParts(node: DemoNode): Promise<void> {
  const script = await fetch(`http://127.0.0.1:${node.httpPort}/ui/page.js`);
  assert.equal(await script.text(), await readFile("dist/agent/page.js", "utf8"));
  const refused = await fetch(`http://127.0.0.1:${node.httpPort}/pooler`, {
    method: "POST",
    body: JSON.stringify({ name: "p", revision: "", state: "down" }),
  });
  assert.equal(refused.status, 401, await refused.text());
  const stray = join(node.pgdata, "stray-file");
  await writeFile(stray, "", { mode: 0 });
  await waitFor(
    "doctor to find the unreadable file",
    async () => {
      const { out, err } = await pgReplica(node.cluster, node.name, "doctor");
      return out.includes("stray-file") || out + err;
    },
    60_000,
    1000,
  );
  await rm(stray);
}

scenario("a running agent keeps its page, features and tasks when its files are removed", async (cluster) => {
  const node = cluster.node("a");
  const pid = node.agentPid();
  assert.equal(await bundleOf(node), join(share, "agent/agent.cjs"));
  await rm(join(share, "agent"), { recursive: true });
  await useRareParts(node);
  assert.equal(node.agentPid(), pid);
});

scenario("an agent directory that another build has left behind is ignored", async (cluster) => {
  const node = cluster.node("a");
  await installation.install(currentBuild);
  const program = join(share, "pg_replica.mjs");
  await writeFile(`${program}.new`, (await readFile(program, "utf8")).replace(/^\/\/ build .*\n/m, ""));
  await rename(`${program}.new`, program);
  const pid = node.agentPid();
  node.killAgent();
  await waitFor("another agent", () => ![null, pid].includes(node.agentPid()));
  await cluster.waitForPrimary(["a"]);
  assert.equal(await bundleOf(node), program);
  await useRareParts(node);
});
