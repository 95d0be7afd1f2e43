// Changes the cluster configuration while faults strike, and checks afterwards that all nodes have converged.

import "../support/features.js";
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { findAgent } from "../../src/cli/client/agent-client.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { CliError } from "../../src/cli/errors.js";
import { waitFor } from "../harness/wait.js";
import { ask } from "../support/checks.js";

const pauseMs = 1500;

const inForceSql = `
SELECT current_setting('chaos.last', true) AS parameter,
       (SELECT string_agg(user_name[1], ',') FROM pg_hba_file_rules WHERE database = '{chaos}') AS rule`;

export class ConfigChanges {
  /** Each change adds a parameter of its own, so that a lost update shows. */
  readonly acknowledged: string[] = [];
  readonly #cluster: DemoCluster;
  readonly #running: Promise<void>;
  #isStopped = false;

  constructor(cluster: DemoCluster, slowdown = 1) {
    this.#cluster = cluster;
    this.#running = this.#run(slowdown);
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    return this.#running;
  }

  /** Sends the changes to each node in turn. A frozen node must not hold up the next change. */
  async #run(slowdown: number): Promise<void> {
    const { nodes } = this.#cluster;
    const sent: Array<Promise<void>> = [];
    while (!this.#isStopped) {
      sent.push(this.#change(nodes[sent.length % nodes.length] as DemoNode, `c${sent.length}`));
      for (let count = 0; count < slowdown && !this.#isStopped; count++) await sleep(pauseMs);
    }
    await Promise.all(sent);
  }

  async #change({ socketPath }: DemoNode, id: string): Promise<void> {
    const postgresql = { parameters: { "chaos.last": id, [`chaos.${id}`]: 1 }, pg_hba: [`local chaos ${id} reject`] };
    try {
      await (await findAgent({ socket: socketPath })).call("configChange", { patch: { postgresql } });
      this.acknowledged.push(id);
    } catch (error) {
      // The change may or may not have been committed.
      if (!(error instanceof CliError)) throw error;
    }
  }

  /** Call this once the cluster is healthy. It takes its changes back for the next round. */
  async expectConverged(deadlineMs: number): Promise<void> {
    const cluster = this.#cluster;
    const primary = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
    const agent = await findAgent({ socket: primary.socketPath });
    const committed = async () => (await agent.call("configGet")).document.postgresql?.parameters ?? {};
    const hasConverged = async () => {
      const last = (await committed())["chaos.last"] ?? "";
      for (const { name } of cluster.nodes) {
        const [row] = await ask<{ parameter: string | null; rule: string | null }>(cluster, name, inForceSql);
        if ((row?.parameter ?? "") !== last || (row?.rule ?? "") !== last)
          return `${name} has ${JSON.stringify(row)}, not "${last}"`;
      }
      return true;
    };
    await waitFor("every node to apply the cluster configuration", hasConverged, deadlineMs);
    const parameters = await committed();
    const lost = this.acknowledged.filter((id) => !(`chaos.${id}` in parameters));
    assert.deepEqual(lost, [], `acknowledged configuration changes are gone: ${lost.join(", ")}`);
    const others = Object.entries(parameters).filter(([name]) => /^(archive_|restore_command$)/.test(name));
    const { backup } = (await agent.call("configGet")).document;
    const document = backup === undefined ? {} : { backup, postgresql: { parameters: Object.fromEntries(others) } };
    await agent.call("configChange", { document });
  }
}
