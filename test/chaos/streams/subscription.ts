// A PostgreSQL subscription between the cluster and the outside server, in either direction.

import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../../harness/wait.js";
import { NewLines } from "../new-lines.js";
import type { PlainServer } from "./plain-server.js";
import { dropSlot, primaryUri, type Receiver, waitForCopies } from "./receiver.js";
import { type Ask, idsIn, onPrimary, type Table } from "./tables.js";

export class Subscription implements Receiver {
  readonly mayRepeat = false;
  readonly source: Ask;
  readonly table: Table;
  readonly #subscriber: Ask;
  readonly #connection: string;
  readonly #logFiles: readonly string[];
  readonly #lines = new NewLines();

  constructor(
    readonly name: "inbound" | "outbound",
    private readonly cluster: DemoCluster,
    outside: PlainServer,
    private readonly deadlineMs: number,
  ) {
    const isInbound = name === "inbound";
    this.table = isInbound ? "inbound_rows" : "stream_rows";
    this.source = isInbound ? outside.ask : onPrimary(cluster);
    this.#subscriber = isInbound ? onPrimary(cluster) : outside.ask;
    this.#connection = isInbound ? outside.dsn : primaryUri(cluster);
    this.#logFiles = (isInbound ? cluster.nodes : [outside]).map(({ logFile }) => logFile);
  }

  async synchronize(): Promise<void> {
    const { name, cluster, deadlineMs } = this;
    const subscriber = this.#subscriber;
    if ((await subscriber(`SELECT FROM pg_subscription WHERE subname = '${name}'`)).length > 0) {
      await subscriber(`ALTER SUBSCRIPTION ${name} DISABLE`);
      await subscriber(`ALTER SUBSCRIPTION ${name} SET (slot_name = NONE)`);
      await subscriber(`DROP SUBSCRIPTION ${name}`);
    }
    await dropSlot(cluster, this.source, name, deadlineMs);
    await subscriber(`TRUNCATE ${this.table}`);
    await subscriber(`CREATE SUBSCRIPTION ${name} CONNECTION '${this.#connection}' PUBLICATION ${name}`);
    const isCopied = async () => {
      // The copy is finished only when the publisher's WAL advances.
      await this.source("SELECT txid_current()");
      return (await subscriber("SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r'")).length === 0;
    };
    await waitFor(`subscription "${name}" to copy its table`, isCopied, deadlineMs);
    if (name === "outbound") await waitForCopies(cluster, name, deadlineMs);
  }

  async has(id: number): Promise<boolean> {
    return (await this.#subscriber(`SELECT FROM ${this.table} WHERE id = ${id}`)).length > 0;
  }

  received(): Promise<number[]> {
    return idsIn(this.#subscriber, this.table);
  }

  /** An error includes its detail and hint. The other clients' errors do not mention replication. */
  async newErrors(): Promise<string[]> {
    const logs = await Promise.all(this.#logFiles.map((file) => this.#lines.of(file)));
    const text = logs.flat().join("\n");
    const errors = text.match(/ERROR: .*(\n(\t|.*(DETAIL|HINT): ).*)*/g) ?? [];
    return errors
      .filter((error) => /replication|subscription|publisher|WAL stream/.test(error))
      .map((error) => error.replace(/\s+/g, " "));
  }
}
