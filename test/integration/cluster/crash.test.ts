// In asynchronous mode, the primary's processes die while its host and its disk are fine.
import assert from "node:assert/strict";
import { appendFile, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import pg from "pg";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { signal } from "../../signal.js";
import { ask, expectOnePromotion, names, type PrimaryStatus, settle, standbysBehind, standing } from "./checks.js";
import { backendPid } from "./freeze.js";
import { useCluster, watchLog } from "./scenario.js";
import { configure } from "./settings.js";

const { scenario, underLoad } = useCluster();
const deadlineMs = 60_000;
let tables = 0;

interface Scene {
  readonly before: PrimaryStatus;
  readonly old: DemoNode;
  readonly standbys: readonly string[];
  /** Stopped, so that no standby gets any more WAL. */
  readonly senders: readonly number[];
  readonly table: string;
}

async function stopStreaming(cluster: DemoCluster): Promise<Scene> {
  const before = await standing(cluster);
  const table = `crash_${++tables}`;
  await ask(cluster, before.primary, `CREATE TABLE ${table} (id int) WITH (autovacuum_enabled = off)`);
  await cluster.waitFor(
    "the standbys to have the table",
    async () => (await standbysBehind(cluster)) === "",
    deadlineMs,
  );
  const rows = await ask<{ pid: number }>(cluster, before.primary, "SELECT pid FROM pg_stat_replication");
  for (const { pid } of rows) signal(pid, "SIGSTOP");
  const standbys = names(cluster).filter((name) => name !== before.primary);
  return { before, old: cluster.node(before.primary), standbys, senders: rows.map(({ pid }) => pid), table };
}

async function commitUnreplicated(cluster: DemoCluster): Promise<Scene> {
  const scene = await stopStreaming(cluster);
  await ask(cluster, scene.old.name, `INSERT INTO ${scene.table} VALUES (1)`);
  return scene;
}

function killSenders({ senders }: Scene): void {
  for (const pid of senders) signal(pid, "SIGKILL");
}

async function nextPrimary(
  cluster: DemoCluster,
  before: PrimaryStatus,
  among = names(cluster),
): Promise<PrimaryStatus> {
  const isNew = async () => (await standing(cluster, among)).token !== before.token;
  await cluster.waitFor(`a token after ${before.token}`, isNew, deadlineMs);
  return standing(cluster, among);
}

async function lastEvent(cluster: DemoCluster, node: string, kind: string): Promise<string> {
  const query = `SELECT description FROM pg_replica.history() WHERE kind = '${kind}' ORDER BY index DESC LIMIT 1`;
  return (await ask<{ description: string }>(cluster, node, query))[0]?.description ?? "";
}

/** Crashes a server that cannot start again. Returns the repair. */
async function crashForGood(scene: Scene): Promise<() => Promise<void>> {
  const path = join(scene.old.pgdata, "pg_hba.conf");
  const rules = await readFile(path);
  await appendFile(path, "not a rule\n");
  killSenders(scene);
  return () => writeFile(path, rules);
}

async function waitUntilAwaited(cluster: DemoCluster, { old, standbys }: Scene): Promise<void> {
  const isAwaited = async () => {
    const { waitingFor } = await cluster.node(standbys[0] ?? "").view();
    return waitingFor?.includes(`waiting for ${old.name} to recover`) === true || `${waitingFor}`;
  };
  await cluster.waitFor(`the leader to wait for ${old.name}`, isAwaited, deadlineMs);
}

const crashes: Record<string, (scene: Scene, cluster: DemoCluster) => Promise<void> | void> = {
  "a killed WAL sender": killSenders,
  "a killed postmaster": ({ old }) => void old.killPostmaster(),
  "a killed checkpointer": async (scene, cluster) => {
    signal(await backendPid(cluster, scene.old.name, "checkpointer"), "SIGKILL");
    killSenders(scene);
  },
  "an immediate shutdown": (scene) => {
    signal(scene.old.postmasterPid() ?? assert.fail("no postmaster"), "SIGQUIT");
    killSenders(scene);
  },
};

for (const [what, crash] of Object.entries(crashes)) {
  scenario(`a commit that no standby has survives ${what}`, async (cluster) => {
    const scene = await commitUnreplicated(cluster);
    await crash(scene, cluster);
    const { primary } = await nextPrimary(cluster, scene.before);
    assert.equal(primary, scene.old.name);
    assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), [{ id: 1 }]);
  });
}

underLoad("a killed backend ends the lease at once and loses no acknowledged row", async (cluster, load) => {
  const before = await standing(cluster);
  const client = new pg.Client(serverConfig(cluster, cluster.node(before.primary)));
  client.on("error", () => {});
  await client.connect();
  const { rows } = await client.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
  signal(rows[0]?.pid as number, "SIGKILL");
  const after = await nextPrimary(cluster, before);
  assert.equal(after.timeline, before.timeline + 1);
  const events = `SELECT kind FROM pg_replica.history() WHERE kind = 'release' AND token = '${before.token}'`;
  assert.deepEqual(await ask(cluster, after.primary, events), [{ kind: "release" }], "nobody had to wait it out");
  await settle(load, "none");
});

scenario("a standby that lacks only uncommitted WAL takes over from a server that stays down", async (cluster) => {
  const scene = await stopStreaming(cluster);
  await configure(cluster, [scene.old.name], { "pg_replica.crash_recovery_timeout": "1h" });
  const client = new pg.Client(serverConfig(cluster, scene.old));
  client.on("error", () => {});
  await client.connect();
  await client.query(`BEGIN; INSERT INTO ${scene.table} SELECT generate_series(1, 1000)`);
  const repair = await crashForGood(scene);
  try {
    expectOnePromotion(scene.before, await nextPrimary(cluster, scene.before, [...scene.standbys]));
  } finally {
    await repair();
  }
});

const endings: Record<string, { limit: string; end: (scene: Scene, cluster: DemoCluster) => unknown; says: RegExp }> = {
  "the time limit passes": {
    limit: "5s",
    end: () => {},
    says: /commits of \w.*, which did not recover within pg_replica.crash_recovery_timeout \(5 s\)/,
  },
  "an operator accepts the loss": {
    limit: "1h",
    end: ({ standbys: [name = ""] }, cluster) =>
      ask(cluster, name, "SELECT pg_replica.failover(allow_data_loss => true)"),
    says: /commits of \w.*, and an operator accepted their loss/,
  },
  "its host dies": {
    limit: "1h",
    end: ({ old }) => old.killHost(),
    says: /commits of \w.*, whose agent no longer answers/,
  },
};

for (const [what, { limit, end, says }] of Object.entries(endings)) {
  scenario(`a server that does not come back is waited for until ${what}`, async (cluster) => {
    await configure(cluster, [(await standing(cluster)).primary], { "pg_replica.crash_recovery_timeout": limit });
    const scene = await commitUnreplicated(cluster);
    const log = await watchLog(cluster, scene.old.name);
    const repair = await crashForGood(scene);
    try {
      await waitUntilAwaited(cluster, scene);
      await end(scene, cluster);
      const { primary } = await nextPrimary(cluster, scene.before, [...scene.standbys]);
      assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), []);
      assert.match(await lastEvent(cluster, primary, "promote"), says);
    } finally {
      await repair();
      if (scene.old.supervisorPid === null) scene.old.startHost();
    }
    await cluster.waitForHealthy(deadlineMs);
    assert.match(await log(), /rewound from/);
  });
}
