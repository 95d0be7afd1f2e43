// A client that knows only the local proxy. It records which node has acknowledged each transaction, as the checks require.
import assert from "node:assert/strict";
import type pg from "pg";
import {
  type Acknowledgement,
  ClusterWriter,
  NotCommitted,
  type WriterOptions,
} from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";

export type Perform = NonNullable<WriterOptions["perform"]>;
export type Pace = Pick<WriterOptions, "firstId" | "pauseMs" | "retryMs">;

const deadlineMs = 60_000;
/** Too long to rescue a session that the proxy leaves hanging. It only lets a run end that has already failed. */
const attemptTimeoutMs = 3 * deadlineMs;

export class ProxiedWriter {
  readonly #cluster: DemoCluster;
  readonly #writer: ClusterWriter;
  readonly #nodeOfSession = new WeakMap<pg.Client, string>();
  readonly #nodeOfId = new Map<number, string>();

  constructor(cluster: DemoCluster, config: pg.ClientConfig, pace: Pace, perform: Perform) {
    this.#cluster = cluster;
    this.#writer = new ClusterWriter({
      ...pace,
      table: "",
      servers: [{ name: "the local proxy", config }],
      attemptTimeoutMs,
      perform: async (client, id) => {
        const node = this.#nodeOfSession.get(client) ?? (await this.#askNode(client));
        this.#nodeOfSession.set(client, node);
        this.#nodeOfId.set(id, node);
        return perform(client, id, node);
      },
    });
  }

  start(): void {
    this.#writer.start();
  }

  stop(): Promise<void> {
    return this.#writer.stop();
  }

  get acknowledged(): Acknowledgement[] {
    return this.#writer.acknowledged.map((one) => ({ ...one, server: this.#nodeOfId.get(one.id) ?? assert.fail() }));
  }

  get indeterminate(): number[] {
    return this.#writer.indeterminate;
  }

  /** Waits until a transaction that was sent after `sinceMs` has been acknowledged. */
  async waitForCommit(sinceMs: number): Promise<void> {
    const hasCommitted = () => (this.#writer.last?.sentMs ?? -1) >= sinceMs || this.#writer.describe();
    await waitFor("a commit through the local proxy", hasCommitted, deadlineMs);
  }

  async #askNode(client: pg.Client): Promise<string> {
    const { rows } = await client.query("SELECT inet_server_port() AS port").catch((error: unknown) => {
      throw new NotCommitted("the session broke before its first transaction", { cause: error });
    });
    return this.#cluster.nodes.find(({ port }) => port === rows[0].port)?.name ?? assert.fail("an unknown server");
  }
}
