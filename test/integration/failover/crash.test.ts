// In asynchronous mode, the primary's processes die while its host and its disk are fine.
// @common
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import pg from "pg";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { signal } from "../../signal.js";
import { ask, expectOnePromotion, settle, standing } from "../../support/checks.js";
import {
  blockHandover,
  commitUnreplicated,
  crashForGood,
  killSenders,
  nextPrimary,
  type Scene,
  stopStreaming,
} from "../../support/crash.js";
import { backendPid } from "../../support/freeze.js";
import { configure } from "../../support/settings.js";

// As in the systemd unit, but without privileges, which a lower score than the postmaster's would need.
const environment = { PG_OOM_ADJUST_FILE: "/proc/self/oom_score_adj", PG_OOM_ADJUST_VALUE: "1000" };
const { scenario, underLoad } = useCluster({
  settings: asynchronous,
  host: () => ({ address: "127.0.0.1", environment }),
});

scenario("the agent has the postmaster's protection from the OOM killer", async (cluster) => {
  const node = cluster.node((await standing(cluster)).primary);
  const scoreOf = (pid: number | null) => Number(readFileSync(`/proc/${pid}/oom_score_adj`, "utf8"));
  assert.equal(scoreOf(await backendPid(cluster, node.name, "checkpointer")), 1000);
  assert.equal(scoreOf(node.agentPid()), scoreOf(node.postmasterPid()));
});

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
  scenario(`after ${what}, a standby takes over with an unsent commit, and no node is rewound`, async (cluster) => {
    const scene = await commitUnreplicated(cluster);
    const logs = await Promise.all(cluster.nodes.map(({ name }) => watchLog(cluster, name)));
    const repair = await crashForGood(scene, () => crash(scene, cluster));
    try {
      const { primary } = await nextPrimary(cluster, scene.before, [...scene.standbys]);
      assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), [{ id: 1 }]);
    } finally {
      await repair();
    }
    await cluster.waitForHealthy(60_000);
    for (const log of logs) assert.doesNotMatch(await log(), /rewound from|rebuilt from|PANIC/);
  });
}

scenario("a standby takes over with unsent commits in several segments", async (cluster) => {
  const scene = await stopStreaming(cluster);
  for (let round = 0; round < 2; round++) {
    await ask(cluster, scene.old.name, `INSERT INTO ${scene.table} SELECT generate_series(1, 10000)`);
    await ask(cluster, scene.old.name, "SELECT pg_switch_wal()");
  }
  await ask(cluster, scene.old.name, "SELECT pg_logical_emit_message(true, 'p', repeat('x', 12 << 20))");
  const logs = await Promise.all(scene.standbys.map((name) => watchLog(cluster, name)));
  const repair = await crashForGood(scene);
  try {
    const { primary } = await nextPrimary(cluster, scene.before, [...scene.standbys]);
    assert.deepEqual(await ask(cluster, primary, `SELECT count(*)::int FROM ${scene.table}`), [{ count: 20_000 }]);
    // Any standby may log one such line at the end of its WAL, before and after the handover.
    for (const log of logs) assert(((await log()).match(/invalid magic number|data checksum/g) ?? []).length <= 2);
  } finally {
    await repair();
  }
});

scenario("a crashed primary recovers its own commit if no standby can take its WAL", async (cluster) => {
  const scene = await commitUnreplicated(cluster);
  const unblock = await blockHandover(cluster);
  try {
    killSenders(scene);
    const { primary } = await nextPrimary(cluster, scene.before);
    assert.equal(primary, scene.old.name);
    assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), [{ id: 1 }]);
  } finally {
    await unblock();
  }
});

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
