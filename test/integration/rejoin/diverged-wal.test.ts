// The WAL that a rejoin discards is kept.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runTool } from "../../harness/installation.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { freezeReceivers } from "../../support/freeze.js";
import { deadlineMs, roles } from "../../support/slots.js";

const { scenario } = useCluster({ failoverTimeoutMs: 4000, settings: asynchronous });

/** pg_waldump exits with an error at the end of the WAL. */
const commitsIn = ({ bindir }: DemoCluster, path: string, timeline: number, lsn: string) =>
  spawnSync(join(bindir, "pg_waldump"), ["-p", path, "-t", String(timeline), "-s", lsn, "-r", "Transaction"], {
    encoding: "utf8",
  }).stdout;

scenario(
  "the loss event names a copy of the lost commits, which outlives a re-clone and is in no base backup",
  async (cluster) => {
    const { primary, next, other } = await roles(cluster);
    const { timeline } = await standing(cluster);
    const receivers = await freezeReceivers(cluster, [next, other]);
    const [lost] = await ask<{ xid: string }>(
      cluster,
      primary,
      "SELECT pg_current_xact_id()::text AS xid, pg_logical_emit_message(true, 'test', '')",
    );
    await cluster.node(primary).killHost().finally(receivers.end);
    const successor = await cluster.waitForPrimary([next, other], deadlineMs);
    cluster.node(primary).startHost();
    await cluster.waitForHealthy(deadlineMs);

    const losses = "SELECT description FROM pg_replica.history() WHERE kind = 'loss'";
    const event = await waitFor("the loss event", async () => (await ask(cluster, successor.name, losses))[0]);
    const [, lsn = "", path = ""] = /keeps its WAL past (\S+) in "(.*)"/.exec(event.description) ?? [];
    const commit = new RegExp(`tx: +${lost?.xid}, .*COMMIT`);
    assert.match(commitsIn(cluster, path, timeline, lsn), commit, event.description);
    assert.equal(readdirSync(dirname(path)).length, 1, "prepare makes no second copy");

    const log = await watchLog(cluster, primary);
    await succeed(cluster, successor.name, "reinit", primary, "--yes");
    await waitFor("the re-clone", async () => /ready to start as a standby/.test(await log()) || "not yet", deadlineMs);
    await cluster.waitForHealthy(deadlineMs);
    assert.match(commitsIn(cluster, path, timeline, lsn), commit);

    const doctor = async () => (await pgReplica(cluster, successor.name, "doctor", "--format", "json")).out;
    assert.ok((await doctor()).includes(`mv '${path}'`), await doctor());

    const backup = join(cluster.directory, "backup");
    const source = ["-d", cluster.nodeConnectionString(primary), "-D", backup, "-X", "none", "-c", "fast", "--no-sync"];
    await runTool("pg_basebackup", source);
    assert.deepEqual(
      ["", "pgsql_tmp.diverged"].map((name) => existsSync(join(backup, "pg_replica", name))),
      [true, false],
    );

    rmSync(path, { recursive: true });
    assert.doesNotMatch(await doctor(), /may hold acknowledged commits/);
  },
);

scenario("a standby keeps its diverged WAL too, and logs where", async (cluster) => {
  const { other } = await roles(cluster);
  const { timeline } = await standing(cluster);
  const log = await watchLog(cluster, other);
  await ask(cluster, other, "SELECT pg_promote(false)");
  await waitFor("the rewind", async () => /ready to start as a standby/.test(await log()) || "not yet", deadlineMs);
  const [, path = ""] = /keeps its WAL past \S+ in "(.*)"/.exec(await log()) ?? [];
  assert.ok(readdirSync(path).some((name) => name.length === 24 && Number.parseInt(name.slice(0, 8), 16) > timeline));
});

scenario(
  "a node that cannot keep its diverged WAL keeps its data, until the command in its log is run",
  async (cluster) => {
    const { primary, other } = await roles(cluster);
    const [{ pgdata = "" } = {}] = await ask<{ pgdata: string }>(
      cluster,
      other,
      "SELECT current_setting('data_directory') AS pgdata",
    );
    const obstacle = join(pgdata, "pg_replica", "pgsql_tmp.diverged");
    rmSync(obstacle, { recursive: true, force: true });
    writeFileSync(obstacle, "");
    const log = await watchLog(cluster, other);
    await ask(cluster, other, "SELECT pg_promote(false)");
    const advice = `To give those commits up, run "pg_replica reinit ${other}"`;
    await waitFor("the refusal", async () => (await log()).includes(advice) || "not yet", deadlineMs);
    assert.doesNotMatch(await log(), /ready to start as a standby/);
    const doctor = async () => (await pgReplica(cluster, primary, "doctor", "--format", "json")).out;
    const isReported = async () =>
      /the rejoin waits, because the node could not keep/.test(await doctor()) || "not yet";
    await waitFor("the finding", isReported, deadlineMs);
    // The agent repeats the copy, and leaves the server running.
    await waitFor("the repetition", async () => (await log()).split(advice).length > 2 || "not yet", deadlineMs);
    assert.equal((await log()).match(/postponing the rejoin/g)?.length, 1, await log());

    const reinit = async () => (await pgReplica(cluster, primary, "reinit", other, "--yes")).code === 0 || "not yet";
    await waitFor("the node to accept reinit", reinit, deadlineMs);
    await waitFor("the re-clone", async () => /ready to start as a standby/.test(await log()) || "not yet", deadlineMs);
    await cluster.waitForHealthy(deadlineMs);
    rmSync(obstacle);
    assert.doesNotMatch(await doctor(), /the rejoin waits/);
  },
);
