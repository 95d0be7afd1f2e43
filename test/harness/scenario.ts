// A cluster that all tests of a file share.
import { after, before, type TestOptions, test } from "node:test";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { Network } from "../lab/network.js";
import { Load } from "../support/load.js";
import { type ClusterOptions, createCluster } from "./cluster.js";
import { needsPlainCluster } from "./secure-cluster.js";

export const failoverTimeoutMs = 2000;

/** The settings of a test that needs an acknowledged commit which no standby has. */
export const asynchronous = { "pg_replica.synchronous": "async" } as const;

export interface Scenarios {
  readonly cluster: () => DemoCluster;
  /** A test that starts once the cluster is healthy. The next test inherits the state that it leaves. */
  readonly scenario: (name: string, body: (cluster: DemoCluster) => Promise<void>, options?: TestOptions) => void;
  /** Like `scenario`, with clients that write throughout. */
  readonly underLoad: (name: string, body: (cluster: DemoCluster, load: Load) => Promise<void>) => void;
}

/** Like `useCluster`, on hosts whose network can be cut. Call it inside `inLab`. */
export function useLabCluster(options: ClusterOptions = {}): Scenarios & { readonly network: () => Network } {
  let network: Network | null = null;
  const running = (): Network => {
    if (network === null) throw new Error("the network was not created");
    return network;
  };
  const scenarios = useCluster({ ...options, host: (name) => running().host(name) }, async () => {
    network = await Network.create(options.names ?? ["a", "b", "c"]);
  });
  // Registered last, so that the cluster stops first.
  after(() => network?.close());
  return { ...scenarios, network: running };
}

/** Starts a cluster before the file's first test, and destroys it after the last. `prepare` runs first. */
export function useCluster(options: ClusterOptions = {}, prepare: () => Promise<void> = async () => {}): Scenarios {
  let cluster: DemoCluster | null = null;
  const running = (): DemoCluster => {
    if (cluster === null) throw new Error("the cluster was not created");
    return cluster;
  };
  before(async () => {
    await prepare();
    // Standbys refuse the load all the time, and its statements would fill their logs.
    const settings = { log_min_error_statement: "panic", ...options.settings };
    const isSecure = !needsPlainCluster(process.argv[1] ?? "");
    cluster = await createCluster({ failoverTimeoutMs, asksEveryNode: true, isSecure, ...options, settings });
    await cluster.start();
  });
  after(async () => {
    await cluster?.destroy();
  });
  const scenario: Scenarios["scenario"] = (name, body, testOptions = {}) => {
    test(name, testOptions, async () => {
      const initial = running().nodes.slice(0, options.startWith);
      await running().waitForHealthy(
        60_000,
        initial.map((node) => node.name),
      );
      await body(running());
    });
  };
  const underLoad: Scenarios["underLoad"] = (name, body) =>
    scenario(name, async (cluster) => {
      const load = await Load.start(cluster);
      try {
        await body(cluster, load);
      } finally {
        await load.stop();
      }
    });
  return { cluster: running, scenario, underLoad };
}

/** @returns a function that reads what the node has logged since this call */
export async function watchLog(cluster: DemoCluster, name: string): Promise<() => Promise<string>> {
  const all = () => cluster.node(name).logTail(Number.MAX_SAFE_INTEGER);
  const { length } = await all();
  return async () => (await all()).slice(length);
}
