/** What a measured failover needs of a cluster, whoever manages it. */
import type { WriterOptions } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { standbysBehind } from "../../test/integration/cluster/checks.js";
import { freezeHost, freezeServer } from "../../test/integration/cluster/freeze.js";

export type Servers = WriterOptions["servers"];

export interface Subject {
  readonly servers: Servers;
  /** Until every node works and nothing is under way. @returns the primary */
  steady(): Promise<SubjectNode>;
}

export interface SubjectNode {
  readonly name: string;
  postmasterPid(): number | null;
  killHost(): Promise<void>;
  startHost(): void;
  /** All of the node stands still: nobody gets an answer, nor a reset. @returns what makes it go on */
  freezeHost(): () => void;
  /** The server stands still, and who manages it lives. */
  freezeServer(): () => void;
  /** To any other node. Resolves when the command has ended. */
  switchOver(): Promise<void>;
}

const deadlineMs = 120_000;

export class ReplicaSubject implements Subject {
  readonly #cluster: DemoCluster;

  constructor(cluster: DemoCluster) {
    this.#cluster = cluster;
  }

  get servers(): Servers {
    return this.#cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(this.#cluster, node) }));
  }

  /** Healthy, the Raft leader on the primary again, and nothing under way. */
  async steady(): Promise<SubjectNode> {
    const cluster = this.#cluster;
    await cluster.waitForHealthy(deadlineMs);
    const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
    await cluster.waitFor(
      `${primary.name} to lead the Raft group too, and the others to have replayed everything`,
      async () => {
        const view = await primary.view();
        if (view.leader !== primary.name) return `the leader is ${view.leader ?? "nobody"}`;
        // Not by the view: in a calm cluster what a standby tells may always be older than the primary's last probe.
        return (await standbysBehind(cluster)) || true;
      },
      deadlineMs,
    );
    return this.#asSubject(primary);
  }

  #asSubject(node: DemoNode): SubjectNode {
    return {
      name: node.name,
      postmasterPid: () => node.postmasterPid(),
      killHost: () => node.killHost(),
      startHost: () => node.startHost(),
      freezeHost: () => freezeHost(node),
      freezeServer: () => freezeServer(node),
      switchOver: () => this.#cluster.run(["switchover", "-D", node.pgdata, "--yes"]),
    };
  }
}
