// Switchovers in which something fails: before the primary has stopped they cost nothing, after that somebody opens.

import assert from "node:assert/strict";
import { rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import pg from "pg";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { freeze, freezeReceivers } from "../../support/freeze.js";
import { configure } from "../../support/settings.js";

/** As long as it is there, archive_command hangs. */
const archiveHangs = join(tmpdir(), `pgr-archive-hangs-${process.pid}`);

const { underLoad } = useCluster({
  settings: { archive_mode: "on", archive_command: `while test -e ${archiveHangs}; do sleep 0.1; done` },
});

async function candidateOf(cluster: DemoCluster): Promise<{ primary: string; candidate: string }> {
  const { primary } = await standing(cluster);
  return { primary, candidate: names(cluster).find((name) => name !== primary) as string };
}

/** Asks for the switchover and waits until it is given up. @returns why */
async function givenUp(cluster: DemoCluster, primary: string, candidate: string): Promise<string> {
  const found = () =>
    ask<{ count: string; why: string }>(
      cluster,
      primary,
      `SELECT count(*), (array_agg(description ORDER BY index DESC))[1] AS why
       FROM pg_replica.history() WHERE kind = 'cancelHandover'`,
    );
  const [before] = await found();
  await ask(cluster, primary, `SELECT pg_replica.failover('${candidate}')`);
  let why = "";
  await waitFor(
    "the switchover to be given up",
    async () => {
      const [row] = await found();
      why = row?.why ?? "";
      return row?.count !== before?.count || "it is not";
    },
    30_000,
  );
  return why;
}

underLoad("a candidate that receives nothing, does not replay, or is dead costs no write", async (cluster, load) => {
  const before = await standing(cluster);
  const { primary, candidate } = await candidateOf(cluster);
  const receivers = await freezeReceivers(cluster, [candidate]);
  try {
    assert.match(
      await givenUp(cluster, primary, candidate),
      new RegExp(`${candidate} has replayed up to .* but has not reached`),
    );
  } finally {
    receivers.thaw();
  }
  await ask(cluster, candidate, "SELECT pg_wal_replay_pause()");
  try {
    assert.match(
      await givenUp(cluster, primary, candidate),
      new RegExp(`${candidate} has replayed up to .* but has not reached`),
    );
  } finally {
    await ask(cluster, candidate, "SELECT pg_wal_replay_resume()");
  }
  await cluster.node(candidate).killHost();
  assert.match(await givenUp(cluster, primary, candidate), new RegExp(`${candidate} is unreachable`));
  cluster.node(candidate).startHost();
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before, "the primary stays");
  const { refused, indeterminate, breaks } = load.session(primary);
  assert.deepEqual({ refused, indeterminate, breaks }, { refused: [], indeterminate: [], breaks: 0 });
  assert.deepEqual(load.client.indeterminate, []);
});

underLoad(
  "a long transaction is ended and leaves nothing, an archiver that hangs is not waited for",
  async (cluster, load) => {
    const before = await standing(cluster);
    const { primary, candidate } = await candidateOf(cluster);
    const long = new pg.Client(serverConfig(cluster, cluster.node(primary)));
    long.on("error", () => {});
    await writeFile(archiveHangs, "");
    try {
      await long.connect();
      await long.query(`BEGIN; INSERT INTO ${load.table} (id) VALUES (-1)`);
      // A segment that is due, so that the archiver is in the middle of its command.
      await ask(cluster, primary, "SELECT pg_switch_wal()");
      const sinceMs = performance.now();
      await ask(cluster, primary, `SELECT pg_replica.failover('${candidate}')`);
      await load.waitForClient(sinceMs, primary);
      assert.notEqual(cluster.node(primary).postmasterPid(), null, "the old server is still waiting for its archiver");
      await assert.rejects(long.query("COMMIT"));
    } finally {
      await rm(archiveHangs, { force: true });
      await long.end().catch(() => {});
    }
    await settle(load, "none");
    const after = await standing(cluster);
    expectOnePromotion(before, after);
    assert.equal(after.primary, candidate);
  },
);

underLoad("a candidate whose hook refuses is passed over, and writes go on", async (cluster, load) => {
  const { primary, candidate } = await candidateOf(cluster);
  const log = await watchLog(cluster, candidate);
  await configure(cluster, [candidate], { "pg_replica.pre_promote": "false" });
  const bystander = names(cluster).find((name) => name !== primary && name !== candidate) as string;
  await ask(cluster, primary, `SELECT pg_replica.failover('${candidate}')`);
  // The old primary takes writes until the candidate has caught up, so they do not show that the switchover has begun.
  const refusals =
    "SELECT FROM pg_replica.history() WHERE kind = 'release' AND description ~ 'pre_promote hook refused'";
  await waitFor(
    "the candidate to release its lease",
    async () => (await ask(cluster, bystander, refusals)).length > 0,
    60_000,
  );
  await load.waitForClient(performance.now(), candidate);
  assert.notEqual((await standing(cluster)).primary, candidate);
  // It is restarted once: the stopped server shows that it was never promoted.
  await cluster.waitForHealthy();
  assert.match(await log(), /this server was never promoted/);
  assert.doesNotMatch(await log(), /rewinding to|full copy/, "what it has is good");
  await configure(cluster, [candidate], { "pg_replica.pre_promote": "" });
  await settle(load, "none");
});

underLoad(
  "if the candidate dies while the primary cannot shut down, another node opens and nothing is lost",
  async (cluster, load) => {
    const { primary, candidate } = await candidateOf(cluster);
    const stuck = new pg.Client(serverConfig(cluster, cluster.node(primary)));
    stuck.on("error", () => {});
    await stuck.connect();
    const { rows } = await stuck.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
    const log = await watchLog(cluster, primary);
    const thaw = freeze(rows[0]?.pid as number);
    try {
      await ask(cluster, primary, `SELECT pg_replica.failover('${candidate}')`);
      await waitFor(
        "the primary to be shutting down",
        async () => /received fast shutdown request/.test(await log()) || "it is not",
        30_000,
      );
      const sinceMs = performance.now();
      await cluster.node(candidate).killHost();
      await load.waitForClient(sinceMs, candidate);
    } finally {
      thaw();
      await stuck.end().catch(() => {});
    }
    cluster.node(candidate).startHost();
    await settle(load, "none");
    assert.match(await log(), /did not shut down in time for the switchover.*forcing an immediate shutdown/);
  },
);
