// Upgrades a cluster created by an earlier release, one node at a time. Each test continues from the one before.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster, DemoHost } from "../../../src/cli/demo/demo-cluster.js";
import { own, temporaryDirectory } from "../../harness/installation.js";
import { type Scenarios, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, settle, standing } from "../../support/checks.js";
import { collect, pgReplica } from "../../support/commands.js";
import { Load } from "../../support/load.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { tag } from "../../support/settings.js";
import { buildRelease, currentBuild, Installation } from "./installation.js";

export interface Release {
  readonly version: string;
  readonly commit: string;
  /** Runs on the old release, before the first node is upgraded. */
  readonly prepare?: (cluster: DemoCluster) => Promise<void>;
  /** Runs after each failover. */
  readonly afterFailover?: () => Promise<void>;
}

const current: { version: string } = JSON.parse(
  await readFile(new URL("../../../../package.json", import.meta.url), "utf8"),
);
const deadlineMs = 60_000;

// Not under build/, which the servers' user may be unable to read.
const directory = temporaryDirectory();
const installation = (name: string) => new Installation(join(directory, name));
const secretFile = join(directory, "secret");
const secret = randomBytes(32).toString("hex");

/** One load spans all tests, so the last one verifies every row acknowledged during the upgrade. */
let load: Load;
after(() => load?.stop());

/** A host whose programs are replaced just before the last node's restart. */
export const lastUpgradedHost = (): DemoHost => ({ address: "127.0.0.1", bindir: installation("a").bindir });

/** Declares the tests. Call it once in a file. */
export function testUpgradeFrom(previous: Release): Scenarios {
  const scenarios = useCluster(
    {
      failoverTimeoutMs: 3000,
      host: (name) => ({ address: "127.0.0.1", bindir: installation(name).bindir }),
      moreArguments: () => ["--secret-file", secretFile],
    },
    async () => {
      await writeFile(secretFile, `# Ansible managed\n${secret}\n`, { mode: 0o600 });
      own(secretFile);
      const release = await buildRelease(previous.commit);
      for (const name of ["a", "b", "c"]) {
        await installation(name).create();
        await installation(name).install(release);
      }
    },
  );
  const { scenario } = scenarios;
  after(() => rm(directory, { recursive: true, force: true }));

  scenario("a standby is upgraded under load", async (cluster) => {
    await waitForQuorumMode(cluster);
    await previous.prepare?.(cluster);
    load = await Load.start(cluster);
    await installation("b").install(currentBuild);
    await cluster.node("b").stopService();
    cluster.node("b").startHost();
    await waitForUpgraded(cluster, previous, ["b"]);
  });

  scenario("the old release fails over to the new one", (cluster) => failOver(cluster, previous, "a", "b"));

  scenario("the new release fails over to the old one", (cluster) => failOver(cluster, previous, "b", "a"));

  scenario("a new agent promotes a server that still runs the old library", async (cluster) => {
    const node = cluster.node("c");
    const postmaster = node.postmasterPid();
    await installation("c").install(currentBuild);
    node.killAgent();
    await waitForUpgraded(cluster, previous, ["b", "c"]);
    await failOver(cluster, previous, "a", "c");
    assert.equal(node.postmasterPid(), postmaster);
    assert.match(await readFile(`/proc/${postmaster}/maps`, "utf8"), /pg_replica\.so \(deleted\)/);
  });

  scenario("an old agent forwards commands to a new one", async (cluster) => {
    const { code, err } = await pgReplica(cluster, "a", "reload", "b");
    assert.equal(code, 0, err);
  });

  scenario("either release compares old nodes, new nodes and a new agent with the old library", async (cluster) => {
    await cluster.waitForHealthy(deadlineMs);
    for (const node of ["a", "b"]) {
      const command = ["compare", "--database", "template1", "--socket", cluster.node(node).socketPath];
      const host = { address: "127.0.0.1", bindir: installation(node).bindir };
      const { code, out, err } = await collect(cluster.spawn(command, "pipe", host));
      assert.equal(code, 0, `${out}\n${err}`);
      assert.match(out, /No difference on a, b\.$/);
    }
  });

  scenario("a rolling restart begun on an old agent completes the upgrade", async (cluster) => {
    await installation("a").install(currentBuild);
    const { code, err } = await pgReplica(cluster, "a", "restart", "--rolling", "--yes");
    assert.equal(code, 0, err);
    assert.doesNotMatch(err, /stops if the command is interrupted/);
    await waitForUpgraded(cluster, previous, names(cluster));
  });

  scenario("the extension is updated, and no acknowledged row is lost", async (cluster) => {
    const { primary } = await standing(cluster);
    const installed = () =>
      ask(cluster, primary, "SELECT extversion AS version FROM pg_extension WHERE extname = 'pg_replica'");
    assert.deepEqual(await installed(), [{ version: previous.version }]);
    await ask(cluster, primary, "ALTER EXTENSION pg_replica UPDATE");
    const control = await readFile(new URL("../../../../extension/pg_replica.control", import.meta.url), "utf8");
    assert.deepEqual(await installed(), [{ version: /default_version = '(.+)'/.exec(control)?.[1] }]);
    await settle(load, "none");
    await waitForUpgraded(cluster, previous, names(cluster));
  });

  return scenarios;
}

/** Kills the primary's host. The third node is tagged nofailover, so that `to` is the only candidate. */
async function failOver(cluster: DemoCluster, previous: Release, from: string, to: string): Promise<void> {
  const [third = ""] = names(cluster).filter((name) => name !== from && name !== to);
  await tag(cluster, third, "nofailover", { nofailover: true });
  await cluster.waitForHealthy(deadlineMs);
  // Until the set has settled on these two nodes, an election may need the position of `from` or prefer the third's.
  const isSynchronous = async () =>
    (await cluster.node(from).view()).members.some(({ name, syncState }) => name === to && syncState === "quorum");
  await waitFor(`${to} to be a synchronous standby`, isSynchronous, deadlineMs);
  await waitForQuorumSet(cluster, 1, 1);
  await load.waitForSession(from, performance.now());
  await cluster.node(from).killHost();
  await load.waitForSession(to, performance.now());
  cluster.node(from).startHost();
  await tag(cluster, third, "", { nofailover: false });
  await previous.afterFailover?.();
}

async function waitForQuorumMode(cluster: DemoCluster): Promise<void> {
  const isInForce = async () => (await (await cluster.primary())?.view())?.synchronous === "quorum";
  await waitFor("quorum mode to be in force", isInForce, deadlineMs);
}

/** Waits until members() on every node shows the new version for exactly these nodes. */
async function waitForUpgraded(cluster: DemoCluster, previous: Release, upgraded: readonly string[]): Promise<void> {
  const expected = names(cluster).map((name) => ({ version: (upgraded.includes(name) ? current : previous).version }));
  await waitFor(
    `${upgraded.join(", ")} to run version ${current.version}`,
    async () => {
      for (const name of names(cluster)) {
        assert.deepEqual(
          await ask(cluster, name, "SELECT version FROM pg_replica.members() ORDER BY node_id"),
          expected,
        );
      }
      return true;
    },
    deadlineMs,
  );
}
