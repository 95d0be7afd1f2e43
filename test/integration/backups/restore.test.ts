// @postgres 17
// @tier release
// @long
// Restores of one cluster in a row, across failovers, with clients whose settings never change.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { closeSync, openSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { backupsOf, readyToArchive, succeed } from "../../support/backups.js";
import { names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import {
  addRow,
  asClient,
  losePrimary,
  prepareRestores,
  rowsEverywhere,
  rowsOnPrimary,
} from "../../support/restores.js";

let pooler: TestPooler | undefined;
after(() => pooler?.stop());
const { scenario } = useCluster({ failoverTimeoutMs: 4000, settings: readyToArchive });
/** By row, a time after its commit. */
const times: string[] = [];

async function add(cluster: DemoCluster, ...ids: number[]): Promise<void> {
  for (const id of ids) times[id] = await addRow(cluster, id);
}

async function expectPooledRows(expected: readonly number[]): Promise<void> {
  const { config } = pooler ?? assert.fail("no pooler");
  const read = () => withClient(config, (client) => client.query<{ id: number }>("SELECT id FROM marks ORDER BY id"));
  const { rows } = await waitFor("the pooler to reach the restored database", read);
  assert.deepEqual(
    rows.map(({ id }) => id),
    expected,
  );
}

scenario("a dry run and a refused target change nothing", async (cluster) => {
  await prepareRestores(cluster);
  await add(cluster, 1);
  await asClient(cluster, "SELECT pg_create_restore_point('after one')");
  await add(cluster, 2);
  // The last restore goes back to before this pooler's role was created.
  pooler = await TestPooler.start(cluster);
  const before = await standing(cluster);
  const plan = await succeed(cluster, "b", "restore", "--to", times[1] ?? "", "--dry-run");
  assert.match(plan, /restore backup \S+ of .*Every commit after .* will be discarded/s);
  for (const [target, message] of [
    ["2020-01-01 00:00:00", /zone|offset/],
    ["2020-01-01 00:00:00+00", /the oldest backup ended at/],
    ["FF/0", /the archive ends at/],
  ] as const) {
    const { code, err } = await pgReplica(cluster, "b", "restore", "--to", target, "--yes");
    assert.match(err, message);
    assert.equal(code, 2);
  }
  assert.deepEqual(await standing(cluster), before);
  assert.deepEqual(await rowsOnPrimary(cluster), [1, 2]);
});

scenario("a restore after a failover gives every node the rows of its target", async (cluster) => {
  const { timeline } = await standing(cluster);
  (await losePrimary(cluster)).startHost();
  await add(cluster, 3, 4);
  await cluster.waitForHealthy();
  const earlier = ["--to", "latest", "--timeline", String(timeline), "--dry-run"];
  assert.match(await succeed(cluster, "c", "restore", ...earlier), /commits that were discarded then may return/);
  await succeed(cluster, "c", "restore", "--to", times[3] ?? "", "--yes");
  await add(cluster, 5);
  assert.deepEqual(await rowsEverywhere(cluster), [1, 2, 3, 5]);
  await expectPooledRows([1, 2, 3, 5]);
});

scenario("a wrong target is undone, and a node that has missed both restores catches up", async (cluster) => {
  const absent = await losePrimary(cluster);
  const { primary } = await standing(cluster);
  await add(cluster, 6, 7);
  const reported = await succeed(cluster, primary, "restore", "--to", "after one", "--yes");
  assert.match(reported, new RegExp(`will catch up when they return: ${absent.name}`));
  assert.deepEqual(await rowsOnPrimary(cluster), [1]);
  await expectPooledRows([1]);

  await cluster.waitForHealthy(
    90_000,
    names(cluster).filter((name) => name !== absent.name),
  );
  await succeed(cluster, primary, "restore", "--to", times[6] ?? "", "--yes");
  await add(cluster, 8);
  absent.startHost();
  const isServing = async () => (await fetch(`http://127.0.0.1:${absent.httpPort}/replica`)).ok;
  await waitFor("the returning node to pass its health check", isServing, 90_000);
  assert.equal((await absent.view()).generation?.number, 4);
  assert.deepEqual(await rowsEverywhere(cluster), [1, 2, 3, 5, 6, 8]);
  await expectPooledRows([1, 2, 3, 5, 6, 8]);
});

scenario("a restore to the end of the archive keeps every commit", async (cluster) => {
  const { primary } = await standing(cluster);
  const reported = await succeed(cluster, primary, "restore", "--to", "latest", "--yes");
  assert.match(reported, /No commit will be discarded/);
  assert.deepEqual(await rowsEverywhere(cluster), [1, 2, 3, 5, 6, 8]);
});

scenario("a cluster without a primary is restored to the end of its archive", async (cluster) => {
  const lost = await cluster.waitForPrimary(names(cluster));
  const other = names(cluster).find((name) => name !== lost.name) ?? "";
  // A dry run archives everything so far.
  await succeed(cluster, other, "restore", "--to", "latest", "--dry-run");
  await add(cluster, 9);
  await succeed(cluster, other, "pause", "--yes");
  await lost.killHost();
  const reported = await succeed(cluster, other, "restore", "--to", "latest", "--node", other, "--yes");
  assert.match(reported, /may be missing from the archive/);
  // The third node does not vote between the stages of its rejoin, and no majority is left then.
  await cluster.waitForHealthy(
    90_000,
    names(cluster).filter((name) => name !== lost.name),
  );
  await succeed(cluster, other, "resume", "--yes");
  lost.startHost();
  // A backup may have archived row 9.
  assert.deepEqual((await rowsEverywhere(cluster)).slice(0, 6), [1, 2, 3, 5, 6, 8]);
  const remains = () =>
    cluster.nodes.flatMap(({ pgdata }) => readdirSync(pgdata, { recursive: true, encoding: "utf8" }));
  const isTidy = async () =>
    !remains().some((path) => /pgsql_tmp\.(staged|retired|swap)$/.test(path)) &&
    cluster.nodes.every(({ pgdata }) => readLifecycle(`${pgdata}/pg_replica`).hold === undefined);
  await waitFor("the replaced data to be deleted", isTidy);
});

scenario("a cluster whose servers have all lost their control files is restored", async (cluster) => {
  const rows = await rowsEverywhere(cluster);
  await succeed(cluster, "a", "restore", "--to", "latest", "--dry-run");
  await Promise.all(cluster.nodes.map((node) => node.killHost()));
  for (const node of cluster.nodes) {
    rmSync(join(node.pgdata, "global/pg_control"));
    node.startHost();
  }
  const canPlan = async () => (await pgReplica(cluster, "a", "restore", "--to", "latest", "--dry-run")).code === 0;
  await waitFor("the agents to form a majority", canPlan, 90_000);
  await succeed(cluster, "a", "restore", "--to", "latest", "--yes");
  assert.deepEqual(await rowsEverywhere(cluster), rows);
});

scenario("reinit does not stop a standby for a repository that hangs", async (cluster) => {
  const { primary } = await standing(cluster);
  const standby = cluster.nodes.find(({ name }) => name !== primary) ?? assert.fail();
  const pid = standby.postmasterPid();
  await succeed(cluster, primary, "config", "set", "backup.full_every=off", "backup.incremental_every=off", "--yes");
  await waitFor("the running backup to end", async () => !(await backupsOf(cluster, primary)).running, 90_000);
  const info = join(cluster.directory, "repository/backup/main/backup.info");
  // Opening a named pipe blocks until it has a writer.
  execFileSync("mkfifo", [`${info}.pipe`]);
  renameSync(`${info}.pipe`, info);
  const { err } = await pgReplica(cluster, standby.name, "reinit", standby.name, "--source", "repository", "--yes");
  // The primary's own pgBackRest may be waiting there too, and would outlive the cluster.
  const writer = openSync(info, "r+");
  rmSync(info);
  closeSync(writer);
  assert.match(err, /cannot clone from the backup repository: .* has not answered/);
  assert.equal(standby.postmasterPid(), pid);
});
