// The primary's server, its whole host, and a standby's host are killed or frozen under load.
// @tier quick
// @long

import assert from "node:assert/strict";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { type BlockedWrite, runHostLossRound, serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { failoverTimeoutMs, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { freezeHost } from "../../support/freeze.js";
import { trapPromotion } from "../../support/promotion-trap.js";
import { configure, setCrashRecoveryTimeout } from "../../support/settings.js";

const { scenario, underLoad } = useCluster({ settings: { "pg_replica.synchronous": "async" } });

const commitUnreplicated: BlockedWrite = (cluster, primary, statement) =>
  withClient(serverConfig(cluster, primary), async (client) => {
    const { rows } = await client.query<{ pid: number }>("SELECT pid FROM pg_stat_replication");
    for (const { pid } of rows) process.kill(pid, "SIGSTOP");
    await client.query(statement);
    return { acknowledged: Promise.resolve(true) };
  });

underLoad("a primary whose host dies is replaced, and rewound without its unreplicated rows", async (cluster, load) => {
  const { from, to, lost } = await runHostLossRound(cluster, commitUnreplicated);
  assert(lost > 0);
  assert.notEqual(to, from);
  await settle(load, "unreplicated");
});

scenario("a smart shutdown of the primary waits only for clients, and leads to a failover", async (cluster) => {
  const before = await standing(cluster);
  const old = cluster.node(before.primary);
  const client = new pg.Client(serverConfig(cluster, old));
  await client.connect();
  const log = await watchLog(cluster, before.primary);
  const postmaster = old.postmasterPid();
  assert(postmaster !== null);
  signal(postmaster, "SIGTERM");
  await waitFor("the agent to notice", async () => /waiting for all clients to disconnect/.test(await log()), 30_000);
  await waitFor("the wait to be reported", async () => {
    const { problem } = (await old.view()).members.find(({ name }) => name === old.name) ?? {};
    return /a smart shutdown rejects new connections/.test(problem ?? "") || `the problem is ${problem}`;
  });
  await client.query("CREATE TABLE late AS SELECT 1 AS id");
  // Nobody can connect any more: what the agent has left has to do.
  await client.query(
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pg_replica agent' AND query !~ 'probe'",
  );
  await client.end();
  await cluster.waitForPrimary(names(cluster).filter((name) => name !== before.primary));
  await cluster.waitForHealthy();
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  assert.deepEqual(await ask(cluster, after.primary, "SELECT id FROM late"), [{ id: 1 }]);
  await ask(cluster, after.primary, "DROP TABLE late");
});

underLoad("a primary whose whole host dies is replaced, and follows when the host returns", async (cluster, load) => {
  const before = await standing(cluster);
  const log = await watchLog(cluster, before.primary);
  await cluster.node(before.primary).killHost();
  await load.waitForNewPrimary(before);
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  cluster.node(before.primary).startHost();
  await settle(load, "unreplicated");
  assert.deepEqual(await standing(cluster), after, "the old primary's return changes nothing");
  await waitForText(log, new RegExp(`following ${after.primary} under token`));
});

underLoad(
  "the loss of a standby's host causes no failed write, and it streams again when it returns",
  async (cluster, load) => {
    const before = await standing(cluster);
    const standby = cluster.nodes.find(({ name }) => name !== before.primary);
    assert(standby !== undefined);
    await standby.killHost();
    // No failover can begin before the lease has run out. These commits show that it was renewed.
    await load.waitForClient(performance.now() + failoverTimeoutMs, undefined, 50);
    standby.startHost();
    await settle(load, "none");
    assert.deepEqual(await standing(cluster), before, "the primary stays");
    const { refused, indeterminate, breaks } = load.session(before.primary);
    assert.deepEqual({ refused, indeterminate, breaks }, { refused: [], indeterminate: [], breaks: 0 });
    assert.deepEqual(load.client.indeterminate, []);
  },
);

underLoad(
  "F16: a primary whose host was frozen acknowledges nothing after it resumes, and rejoins",
  async (cluster, load) => {
    const before = await standing(cluster);
    const others = names(cluster).filter((name) => name !== before.primary);
    const thaw = freezeHost(cluster.node(before.primary));
    let thawedMs = 0;
    try {
      const frozenMs = performance.now();
      await load.waitForNewPrimary(before);
      expectOnePromotion(before, await standing(cluster, others));
      await waitFor(
        "three lease times to pass",
        () => performance.now() - frozenMs >= 3 * failoverTimeoutMs,
        4 * failoverTimeoutMs,
      );
    } finally {
      thawedMs = performance.now();
      thaw();
    }
    await waitFor(
      `${before.primary} to be a standby`,
      async () => {
        const [row] = await ask<{ standby: boolean }>(cluster, before.primary, "SELECT pg_is_in_recovery() AS standby");
        return row?.standby === true || "it is out of recovery";
      },
      60_000,
    );
    // The statement that was under way when the host froze is still answered then, but not with success.
    const late = load.session(before.primary).acknowledged.filter(({ ackedMs }) => ackedMs >= thawedMs);
    assert.deepEqual(late, []);
    await settle(load, "unreplicated");
    expectOnePromotion(before, await standing(cluster));
  },
);

underLoad("standbys stop following a crashed primary while the promotion is delayed", async (cluster, load) => {
  const before = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== before.primary);
  // Otherwise the old primary is chosen again whenever its last commit has not been sent.
  await setCrashRecoveryTimeout(cluster, before.primary, 0);
  const trap = await trapPromotion(cluster, standbys, "waits");
  let log = async () => "";
  try {
    cluster.node(before.primary).killPostmaster();
    await waitFor("a promotion to be held up", async () => (await trap.caught()) !== null || "none is", 30_000);
    const caught = await trap.caught();
    const other = standbys.find((name) => name !== caught) as string;
    log = await watchLog(cluster, other);
    await waitFor(
      `${other} to learn of the failover`,
      async () => (await cluster.node(other).view()).phase !== "steady",
    );
    // Who is in a hurry does not make it last longer.
    await assert.rejects(ask(cluster, other, "SELECT pg_replica.failover()"), /a failover is already in progress/);
    await waitFor(
      `${other} to follow nobody`,
      async () => {
        const setting = "SELECT current_setting('primary_conninfo') AS upstream";
        const [row] = await ask<{ upstream: string }>(cluster, other, setting);
        return row?.upstream === "" || `it follows "${row?.upstream}"`;
      },
      30_000,
    );
  } finally {
    trap.thaw();
  }
  await configure(cluster, standbys, { "pg_replica.pre_promote": "" });
  await settle(load, "unreplicated");
  expectOnePromotion(before, await standing(cluster));
  assert.doesNotMatch(await log(), /rewinding|re-cloning/);
});

// Last: the next promotion would leave out the number of the timeline that this one begins.
underLoad("a manually promoted standby accepts no write and is rewound", async (cluster, load) => {
  const before = await standing(cluster);
  const [promoted = ""] = names(cluster).filter((name) => name !== before.primary);
  const log = await watchLog(cluster, promoted);
  await ask(cluster, promoted, "SELECT pg_promote(false)");
  await waitFor(
    `${promoted} to be rewound`,
    async () => /which no promotion of \S+ created.*; rewinding from/.test(await log()),
    60_000,
  );
  await cluster.waitForHealthy(60_000);
  assert.deepEqual(load.session(promoted).acknowledged, []);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
});
