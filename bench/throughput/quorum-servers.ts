/** The two contenders of `bench/throughput/quorum.ts`: a cluster in quorum mode, and copies of its primary without pg_replica. */

import { rmSync } from "node:fs";
import { join } from "node:path";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { waitForQuorum } from "../../src/cli/demo/demo-failover.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { toClientConfig } from "../../src/postgres/client/conninfo.js";
import { waitFor } from "../../test/harness/wait.js";
import { StockServer } from "../lib/stock-server.js";
import { connectionTo, makeTables } from "./pgbench.js";
import type { RunningServer, Side } from "./turns.js";

const deadlineMs = 60_000;

/** Resolves when all standbys stream and commits wait for one of them. */
export async function managedTrio(cluster: DemoCluster): Promise<Side> {
  await cluster.waitForHealthy(deadlineMs);
  const primary = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
  await waitForQuorum(cluster, primary);
  const running = (node: DemoNode): RunningServer => {
    const postmaster = node.postmasterPid();
    if (postmaster === null) throw new Error(`node ${node.name} has no server`);
    return { pgdata: node.pgdata, postmaster };
  };
  const standbys = cluster.nodes.filter((node) => node !== primary).map(running);
  return { cluster, port: primary.port, primary: running(primary), standbys };
}

/** Makes pgbench's tables, and waits until both standbys have replayed them. */
export async function fillTrio({ cluster, port }: Side, scale: number): Promise<void> {
  await makeTables(cluster, port, scale);
  const level = "SELECT count(*) = 2 AS done FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_flush_lsn()";
  await waitOn(cluster, port, `the standbys of port ${port} to replay the tables`, level);
}

export class StockTrio {
  readonly #cluster: DemoCluster;
  readonly #servers: readonly [StockServer, ...StockServer[]];

  private constructor(cluster: DemoCluster, prefix: string, ports: readonly number[]) {
    this.#cluster = cluster;
    const { directory, bindir } = cluster;
    const server = (number: number) =>
      new StockServer({ name: `${prefix}${number}`, directory, port: ports[number - 1] ?? 0 }, bindir);
    this.#servers = [server(1), server(2), server(3)];
  }

  /** The servers are named `prefix` plus a number. Creates nothing until `start()`. */
  static async create(cluster: DemoCluster, prefix: string): Promise<StockTrio> {
    return new StockTrio(cluster, prefix, await freePorts(3));
  }

  /** Starts copies of `source`, which therefore have the same settings. */
  async start(source: Side): Promise<Side> {
    const [primary, ...standbys] = this.#servers;
    await primary.copy(connectionTo(this.#cluster, source.port));
    // A pg_replica primary also has this.
    rmSync(join(primary.pgdata, "standby.signal"));
    const names = standbys.map(({ name }) => name).join(", ");
    await primary.launch({ shared_preload_libraries: "", synchronous_standby_names: `ANY 1 (${names})` });
    await waitOn(
      this.#cluster,
      primary.port,
      `${primary.name} to take writes`,
      "SELECT NOT pg_is_in_recovery() AS done",
    );
    for (const standby of standbys) {
      // Give each standby a slot, as pg_replica does, because maintaining slots is work for the primary.
      await standby.copy(connectionTo(this.#cluster, primary.port), ["-R", "-C", "-S", standby.name]);
      const upstream = `${connectionTo(this.#cluster, primary.port)} application_name=${standby.name}`;
      await standby.launch({
        shared_preload_libraries: "",
        primary_conninfo: upstream,
        primary_slot_name: standby.name,
        synchronous_standby_names: "",
      });
    }
    const both =
      "SELECT count(*) = 2 AS done FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'";
    await waitOn(this.#cluster, primary.port, `commits on ${primary.name} to wait for one of two standbys`, both);
    return {
      cluster: this.#cluster,
      port: primary.port,
      primary: this.#running(primary),
      standbys: standbys.map((server) => this.#running(server)),
    };
  }

  async stop(): Promise<void> {
    await Promise.all(this.#servers.map((server) => server.destroy()));
  }

  #running(server: StockServer): RunningServer {
    if (!server.isRunning()) throw new Error(`${server.name} has exited: see its log`);
    return { pgdata: server.pgdata, postmaster: server.postmasterPid() };
  }
}

/** Waits until `question` returns a true `done` column on the server at `port`. */
async function waitOn(cluster: DemoCluster, port: number, what: string, question: string): Promise<void> {
  const config = toClientConfig(`${connectionTo(cluster, port)} dbname=postgres`);
  const isDone = async () => {
    const { rows } = await withClient(config, (client) => client.query<{ done: boolean }>(question));
    return rows[0]?.done === true;
  };
  await waitFor(what, isDone, deadlineMs);
}
