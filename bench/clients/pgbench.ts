/** The part `pgbench`: switchovers under plain pgbench, through the generated PgBouncer. */

import { ClusterWriter, prepareTable } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { gapMs } from "../../test/clients/fleet.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { TestPooler } from "../../test/clients/pooler.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import type { Network } from "../../test/lab/network.js";
import { names } from "../../test/support/checks.js";
import { inDirectory, note, unlessStopped } from "../lib/run.js";
import { summarize } from "../lib/statistics.js";
import { leaseMs, type Options } from "./options.js";
import type { PgbenchRun } from "./result.js";

function withCluster<T>(
  { keep, bindir }: Options,
  network: Network,
  mode: string,
  use: (cluster: DemoCluster) => Promise<T>,
): Promise<T> {
  return inDirectory(keep, async (directory) => {
    const settings = { fsync: "on", "pg_replica.synchronous": mode };
    const host = (name: string) => network.host(name);
    const cluster = await createCluster({ directory, bindir, failoverTimeoutMs: leaseMs, settings, host });
    const run = async () => {
      await cluster.start();
      const isInForce = async () => (await (await cluster.primary())?.view())?.synchronous === mode;
      await waitFor(`${mode} mode`, isInForce, 60_000);
      return use(cluster);
    };
    return unlessStopped(run()).finally(() => cluster.stop());
  });
}

export function measurePgbench(options: Options, network: Network, mode: string): Promise<PgbenchRun> {
  return withCluster(options, network, mode, async (cluster) => {
    const pooler = await TestPooler.start(cluster);
    const { config } = pooler;
    await Pgbench.initialize(cluster.bindir, config, 2);
    await prepareTable(config, "probe");
    const probe = new ClusterWriter({
      servers: [{ name: "pooler", config }],
      table: "probe",
      returning: "inet_server_port()",
      pauseMs: 10,
      attemptTimeoutMs: 60_000,
    });
    const gap = () => gapMs(probe.acknowledged.map(({ returned, ackedMs }) => ({ server: `${returned}`, ackedMs })));
    const pgbench = Pgbench.start(cluster.bindir, config, 16, 200);
    const pauses: number[] = [];
    probe.start();
    await pgbench.commitsFor(1);
    while (pauses.length < options.switchovers) {
      await cluster.waitForHealthy();
      const primary = await cluster.waitForPrimary(names(cluster));
      probe.acknowledged.length = 0;
      await cluster.run(["switchover", "--socket", primary.socketPath, "--yes"]);
      await waitFor("a commit on the new primary", () => gap() !== null, 60_000);
      pauses.push(Math.round(gap() ?? Number.NaN));
      note(`${mode}: switchover ${pauses.length} paused clients for ${pauses.at(-1)} ms`);
    }
    await pgbench.commitsFor(1);
    const { transactions, errors } = await pgbench.stop();
    for (const error of errors) note(error);
    await probe.stop();
    await pooler.stop();
    return { mode, switchovers: pauses.length, transactions, clientErrors: errors.length, pauseMs: summarize(pauses) };
  });
}
