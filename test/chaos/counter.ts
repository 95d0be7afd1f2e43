// The clients of the real-time check: one writer that follows the primary, and readers that stay where they are.
// A commit that waits for the standbys is either terminated, or abandoned by the writer, which then sends its next request.
import assert from "node:assert/strict";
import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import { ClusterWriter, prepareTable } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { expectSameAnswer } from "../support/checks.js";
import { type CounterRead, checkRealTimeOrder } from "./checks/real-time.js";
import type { Lapse } from "./promise.js";

const retryMs = 400;
/** A reader outlasts pg_replica.lease_wait, so that it is still there when the fence ends the waiting commits. */
const readerTimeoutMs = 20_000;
/** Well within the writer's patience and the lease, so that the readers get to see what a termination has revealed. */
const terminateEveryMs = 200;
const terminateWaiting = `WITH waiting AS MATERIALIZED (
    SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = $1 AND pid % 2 = 0)
  SELECT pid FROM waiting WHERE pg_terminate_backend(pid)`;

export class Counter {
  readonly reads: CounterRead[] = [];
  /** The backends that were terminated while they committed, each as its node and PID. */
  readonly terminated = new Set<string>();
  abandoned = 0;
  readonly #cluster: DemoCluster;
  readonly #table: string;
  readonly #writer: ClusterWriter;
  /** One for each node. A partition between the nodes does not cut them off, so both of its sides have clients. */
  readonly #readers: readonly ClusterWriter[];
  readonly #terminators: readonly ClusterWriter[];

  private constructor(cluster: DemoCluster, table: string, pauseMs: number) {
    this.#cluster = cluster;
    this.#table = table;
    const servers = cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) }));
    const insert = `INSERT INTO ${table} (id) VALUES ($1)`;
    this.#writer = new ClusterWriter({
      table,
      servers,
      pauseMs,
      retryMs,
      perform: async (client, id) => {
        await client.query(insert, [id]).catch((error: Error) => {
          if (error.message === "Query read timeout") this.abandoned++;
          throw error;
        });
        return null;
      },
    });
    this.#terminators = servers.map(
      (server) =>
        new ClusterWriter({
          table,
          servers: [server],
          pauseMs: terminateEveryMs,
          retryMs: 4 * retryMs,
          attemptTimeoutMs: readerTimeoutMs,
          perform: async (client) => {
            const { rows } = await client.query<{ pid: number }>(terminateWaiting, [insert]);
            for (const { pid } of rows) this.terminated.add(`${server.name} ${pid}`);
            return null;
          },
        }),
    );
    // Like an application, a reader uses a session only if the server calls itself writable at first.
    this.#readers = servers.map(
      (server) =>
        new ClusterWriter({
          table,
          servers: [server],
          pauseMs: 2 * pauseMs,
          retryMs: 2 * retryMs,
          attemptTimeoutMs: readerTimeoutMs,
          perform: async (client) => {
            const sentMs = performance.now();
            const { rows } = await client.query({ name: "highest", text: `SELECT max(id) FROM ${table}` });
            this.reads.push({ server: server.name, sentMs, answeredMs: performance.now(), value: Number(rows[0].max) });
            return null;
          },
        }),
    );
  }

  static async start(cluster: DemoCluster, suffix: string, pauseMs: number): Promise<Counter> {
    const primary = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
    const counter = new Counter(cluster, `counter_${suffix}`, pauseMs);
    await prepareTable(serverConfig(cluster, primary), counter.#table);
    for (const client of counter.#clients) client.start();
    return counter;
  }

  get #clients(): ClusterWriter[] {
    return [this.#writer, ...this.#readers, ...this.#terminators];
  }

  /** Idempotent. */
  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.stop()));
  }

  /** @returns the excuse for wrong reads, if there were any @throws AssertionError */
  async expectLinearizable(lapses: readonly Lapse[]): Promise<Excuse[]> {
    const rows = await expectSameAnswer<{ id: string }>(this.#cluster, `SELECT id FROM ${this.#table} ORDER BY 1`);
    const kept = new Set(rows.map(({ id }) => Number(id)));
    assert.deepEqual(checkRealTimeOrder(this.#writer.acknowledged, this.reads, kept, lapses), []);
    return checkRealTimeOrder(this.#writer.acknowledged, this.reads, kept, []).length === 0 ? [] : ["leftQuorumMode"];
  }
}
