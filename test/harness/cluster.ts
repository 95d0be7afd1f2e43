// The only way to create a pg_replica cluster in the tests, the chaos runs and the benchmarks.
import { createDemoCluster, DemoCluster, type DemoNode, type DemoOptions } from "../../src/cli/demo/demo-cluster.js";
import { isLoopback } from "../../src/transport/addresses.js";
import { bindir, major, temporaryDirectory } from "./installation.js";
import { trackLog } from "./logs.js";
import { replicationUser, SecureCluster } from "./secure-cluster.js";
import { countAsSetUp } from "./set-up-time.js";
import { cheapIterations, clusterTemplate } from "./templates.js";
import { backOff } from "./wait.js";

export type ClusterOptions = Partial<DemoOptions> & {
  /** Use TLS and a replication role, as `setup` does. */
  readonly isSecure?: boolean;
  /**
   * Keeps the TLS that `init` gives nodes on a network. Otherwise a cluster that is not secure declines it, because the
   * benchmarks compare it with servers that have none, and some tests of clients read the protocol.
   */
  readonly hasDefaultTls?: boolean;
  /** Changes the first node's data directory before its first start. */
  readonly afterInit?: (node: DemoNode) => Promise<void>;
};

/**
 * Under the test runner, passwords are cheap to check. A benchmark keeps the product's defaults. PostgreSQL 13's initdb would
 * truncate a verifier, so only the template gives that version a cheap one.
 */
const defaults: ClusterOptions = {
  pause: backOff,
  scramIterations: backOff && major > 13 ? cheapIterations : undefined,
};

/** Copies share their system identifier, so only the first cluster of a test file is one. */
let isFirst = true;

function mayUseTemplate(options: ClusterOptions): boolean {
  const isOrdinary = ["password", "scramIterations", "program", "bindir"].every((key) => !(key in options));
  const may = isFirst && isOrdinary && process.env.PG_REPLICA_TEST_TEMPLATES !== undefined;
  isFirst = false;
  return may;
}

/** Nothing runs until `start()`. By default the cluster has three nodes, in a directory that `destroy()` deletes. */
export async function createCluster(options: ClusterOptions = {}): Promise<DemoCluster> {
  const directory = options.directory ?? temporaryDirectory();
  const role = options.isSecure ? replicationUser : undefined;
  const template = mayUseTemplate(options) ? await clusterTemplate(bindir, role) : null;
  const Base: typeof DemoCluster = options.isSecure ? SecureCluster : DemoCluster;

  class TestCluster extends Base {
    readonly #saveLogs = this.nodes.map((node) => trackLog(node.logFile));

    override start(): Promise<void> {
      return countAsSetUp(() => super.start());
    }

    override nodeArguments(node: DemoNode): string[] {
      const declinesTls = !(options.isSecure || options.hasDefaultTls || isLoopback(node.address));
      return [...(declinesTls ? ["--set", "ssl=off"] : []), ...super.nodeArguments(node)];
    }

    protected override async init(node: DemoNode): Promise<void> {
      // A node with an installation of its own may run an older release.
      await super.init(node, template === null || node.host.bindir !== undefined ? [] : ["--bindir", template.bindir]);
      await options.afterInit?.(node);
    }

    override destroy(): Promise<void> {
      for (const save of this.#saveLogs) save();
      return countAsSetUp(() => super.destroy());
    }
  }

  const given = {
    ...defaults,
    ...(template && { password: template.password, replicationPassword: template.replicationPassword }),
    ...options,
    ...(options.isSecure && { replicationUser }),
  };
  return createDemoCluster({ ...given, directory, bindir: options.bindir ?? bindir }, TestCluster);
}
