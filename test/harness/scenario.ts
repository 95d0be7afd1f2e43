// A cluster for a whole file, and what a failing test needs to be understood: the ends of the servers' logs.
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, type TestOptions, test } from "node:test";
import { createDemoCluster, type DemoCluster, type DemoOptions } from "../../src/cli/demo/demo-cluster.js";
import { Network } from "../lab/network.js";
import { Load } from "../support/load.js";

export const failoverTimeoutMs = 2000;

export interface Scenarios {
  readonly cluster: () => DemoCluster;
  /** A test that finds the cluster healthy; what it ends with, the next one finds. */
  readonly scenario: (name: string, body: (cluster: DemoCluster) => Promise<void>, options?: TestOptions) => void;
  /** The same with a load on it, which is ended in any case. */
  readonly underLoad: (name: string, body: (cluster: DemoCluster, load: Load) => Promise<void>) => void;
}

/** On hosts whose network can be cut; only in the lab. */
export function useLabCluster(options: Partial<DemoOptions> = {}): Scenarios & { readonly network: () => Network } {
  let network: Network | null = null;
  const running = (): Network => {
    if (network === null) throw new Error("the network was not made");
    return network;
  };
  const scenarios = useCluster({ ...options, host: (name) => running().host(name) }, async () => {
    network = await Network.create(options.names ?? ["a", "b", "c"]);
  });
  // After the cluster's own end.
  after(() => network?.close());
  return { ...scenarios, network: running };
}

/** Started before the first test of the file, gone after the last; `prepare` comes before it. */
export function useCluster(
  options: Partial<DemoOptions> = {},
  prepare: () => Promise<void> = async () => {},
): Scenarios {
  let cluster: DemoCluster | null = null;
  const running = (): DemoCluster => {
    if (cluster === null) throw new Error("the cluster was not made");
    return cluster;
  };
  before(async () => {
    await prepare();
    // Short: it holds Unix sockets.
    const directory = await mkdtemp(join(tmpdir(), "pgr-"));
    // The load is refused on every standby, all the time: the statements are not worth their lines.
    const settings = { log_min_error_statement: "panic", ...options.settings };
    cluster = await createDemoCluster({ directory, failoverTimeoutMs, ...options, settings });
    await withLogs(cluster, () => running().start());
  });
  after(async () => {
    await cluster?.destroy();
  });
  const scenario: Scenarios["scenario"] = (name, body, testOptions = {}) => {
    test(name, testOptions, () =>
      withLogs(running(), async () => {
        const initial = running().nodes.slice(0, options.startWith);
        await running().waitForHealthy(
          60_000,
          initial.map((node) => node.name),
        );
        await body(running());
      }),
    );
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

/** What the load causes on servers that do not take writes. */
const noise =
  /read-only transaction|is starting up|not yet accepting connections|recovery state has not been yet|does not let this node write|does not currently allow writes|holds no valid lease|does not hold a valid primary lease|HINT: +Connect to the current primary/;

export async function withLogs(cluster: DemoCluster, body: () => Promise<void>): Promise<void> {
  try {
    await body();
  } catch (error) {
    for (const node of cluster.nodes) {
      const lines = (await node.logTail(5000)).split("\n").filter((line) => !noise.test(line));
      process.stderr.write(`---- the end of ${node.name}'s log ----\n${lines.slice(-60).join("\n")}\n`);
    }
    throw error;
  }
}

/** What is added to a node's log from now on. */
export async function watchLog(cluster: DemoCluster, name: string): Promise<() => Promise<string>> {
  const all = () => cluster.node(name).logTail(Number.MAX_SAFE_INTEGER);
  const { length } = await all();
  return async () => (await all()).slice(length);
}
