// Everything that carries rows into or out of the cluster during a run with --streams.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Random } from "../../../simulation/engine/random.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { describeError } from "../../../src/control/errors.js";
import { TestPooler } from "../../clients/pooler.js";
import { waitFor } from "../../harness/wait.js";
import { expectSameAnswer } from "../../support/checks.js";
import type { ChaosOptions } from "../options.js";
import type { Outcome } from "../promise.js";
import type { StreamTotals } from "../totals.js";
import type { Archive } from "./archive.js";
import { archiveNotice } from "./archive-files.js";
import {
  compareRows,
  type DeliveryVerdict,
  describeDifference,
  judgeDelivery,
  judgeReportedGap,
  noticeAbout,
} from "./compare.js";
import { LaggingConsumer } from "./lagging-consumer.js";
import { PlainServer, runClusterTool } from "./plain-server.js";
import { type Pace, planPace, type StreamFaultName } from "./plan.js";
import { Readers } from "./readers.js";
import { catchUp, type Receiver } from "./receiver.js";
import { Subscription } from "./subscription.js";
import {
  busyShape,
  createShape,
  idsIn,
  idsQuery,
  onPrimary,
  reshapeFunction,
  shapesOf,
  sharedTables,
} from "./tables.js";
import { StreamWriters } from "./writers.js";

export const streamSettings = {
  wal_level: "logical",
  max_replication_slots: "20",
  max_wal_senders: "20",
  max_worker_processes: "12",
  // Only slots and the archive retain WAL.
  wal_keep_size: "0",
  // A failover must follow a long stall, so that consumers can be past the switch point.
  "pg_replica.maximum_lag_on_failover": "256MB",
};

const restoreMs = 600_000;

interface Parts {
  readonly outside: PlainServer;
  readonly pooler: TestPooler;
  readonly lagging: LaggingConsumer;
  readonly subscriptions: readonly Subscription[];
  readonly readers: Readers;
}

export class Streams {
  readonly #random: Random;
  /** Separate, because the number of its draws depends on timing. */
  readonly #archiveRandom: Random;
  readonly #stops: Array<() => Promise<void>> = [];
  /** The rows that every node has had at the end of a round. They include all acknowledged rows that had to survive. */
  readonly #kept = new Set<number>();
  /** The index of the last history entry that each stream's comparisons have seen. */
  readonly #historyRead = new Map<string, number>();
  #started: Parts | null = null;
  #writers: StreamWriters | null = null;
  #pace: Pace | null = null;

  constructor(
    private readonly cluster: DemoCluster,
    readonly archive: Archive,
    private readonly outsideAddress: string,
    private readonly options: ChaosOptions,
  ) {
    this.#random = new Random(options.seed, 1);
    this.#archiveRandom = new Random(options.seed, 2);
  }

  async start(): Promise<void> {
    const { cluster } = this;
    const { healMs } = this.options;
    const outside = await this.#startOutside();
    await outside.ask(`${sharedTables} CREATE PUBLICATION inbound FOR TABLE inbound_rows`);
    await onPrimary(cluster)(
      `${sharedTables} ${reshapeFunction} ${createShape(busyShape)} CREATE PUBLICATION outbound FOR TABLE stream_rows`,
    );
    const pooler = await TestPooler.start(cluster);
    const lagging = new LaggingConsumer(cluster, healMs);
    const readers = new Readers(cluster);
    this.#stops.push(
      async () => writeFileSync(join(cluster.directory, "pooler.log"), pooler.log),
      () => pooler.stop(),
      () => lagging.leave(),
      () => readers.stop(),
    );
    const subscriptions = (["outbound", "inbound"] as const).map(
      (name) => new Subscription(name, cluster, outside, healMs),
    );
    await this.archive.backUp(cluster);
    // One at a time: each CREATE SUBSCRIPTION would wait for the other's transaction.
    for (const receiver of [lagging, ...subscriptions]) await receiver.synchronize();
    this.#started = { outside, pooler, lagging, subscriptions, readers };
  }

  /** Idempotent. */
  async stop(): Promise<void> {
    this.archive.hold("working");
    await this.#writers?.stop();
    for (const stop of this.#stops.splice(0).reverse()) await stop();
  }

  async beginRound(round: number, fault: StreamFaultName | null): Promise<void> {
    const { outside, pooler, lagging, readers } = this.#parts;
    this.#pace = planPace(this.#random, fault, this.#pace);
    if (this.#pace.reads) lagging.read();
    else await lagging.leave();
    this.archive.flake(this.#archiveRandom);
    readers.tables = [];
    this.#writers = new StreamWriters(this.cluster, pooler, outside, round);
    await this.#writers.start(this.#pace.keepsChanging);
    readers.tables = shapesOf(round);
  }

  /** Call this once the cluster is healthy. @param expectKept throws if acknowledged rows are gone that had to survive */
  async endRound(totals: StreamTotals, expectKept: (outcome: Outcome) => void): Promise<void> {
    const writers = this.#writers;
    if (writers === null) throw new Error("no round has begun");
    const fail = (error: unknown) => totals.errors.push(`pooler and direct clients: ${describeError(error)}`);
    await writers.waitForPooler().catch(fail);
    await writers.stop();
    const outcome = await writers.outcome();
    await Promise.resolve(outcome).then(expectKept).catch(fail);
    for (const id of outcome.there) this.#kept.add(id);
    totals.rows.pooler =
      (totals.rows.pooler ?? 0) + outcome.acknowledged.filter((row) => row.server === "pooler").length;
    await this.#compare(totals, this.#pace?.catchesUp === true);
    if (totals.errors.length === 0)
      await this.#waitUntilCarried().catch((error) => totals.errors.push(describeError(error)));
  }

  /** Compares whatever still has a backlog, and then a restore from the archive. */
  async finish(totals: StreamTotals): Promise<void> {
    if (this.#pace?.catchesUp !== true) await this.#compare(totals, true);
    const errors = await this.#compareRestore(totals).catch((error: unknown) => [describeError(error)]);
    totals.errors.push(...errors.map((error) => `restore: ${error}`));
  }

  async #compare(totals: StreamTotals, withBacklogs: boolean): Promise<void> {
    const { lagging, subscriptions } = this.#parts;
    if (withBacklogs) lagging.read();
    const receivers = withBacklogs ? [lagging, ...subscriptions] : subscriptions;
    const judged = await Promise.all(
      receivers.map(async (receiver) => ({ receiver, verdict: await this.#judge(receiver, totals) })),
    );
    const [garbled, ...more] = lagging.newGarbled();
    if (garbled !== undefined) totals.errors.push(`${lagging.name}: ${garbled} (and ${more.length} more transactions)`);
    for (const { receiver, verdict } of judged) {
      await this.#settle(totals, receiver.name, verdict, () => receiver.synchronize());
    }
    const foreign = await this.archive.foreignHistory(this.cluster);
    totals.errors.push(...foreign.map((error) => `archive: ${error}`));
    if (withBacklogs) {
      await this.#settle(totals, "archive", await this.#judgeArchive(), () => this.archive.backUp(this.cluster));
    }
  }

  async #judge(receiver: Receiver, totals: StreamTotals): Promise<DeliveryVerdict> {
    const { name, source, table, mayRepeat } = receiver;
    const isOutbound = table === "stream_rows";
    const required = isOutbound ? [...this.#kept] : await idsIn(source, table);
    const stoppedBy = await catchUp(receiver, this.options.resumeMs);
    const difference = compareRows({
      required,
      received: await receiver.received(),
      existing: await idsIn(source, table),
    });
    totals.rows[name] = required.length;
    const notice = noticeAbout(name, await this.#newHistory(name));
    return judgeDelivery({ difference, stoppedBy, notice, mayRepeat, isOutbound }, this.options.mode);
  }

  async #judgeArchive(): Promise<DeliveryVerdict> {
    const { mode, resumeMs } = this.options;
    const history: string[] = [];
    const readNotice = async () => {
      history.push(...(await this.#newHistory("archive")));
      return archiveNotice(history);
    };
    const missing = await this.archive.catchUp(this.cluster, resumeMs, async () => (await readNotice()) !== null);
    const notice = await readNotice();
    if (missing.length === 0) return { errors: [], resynchronize: null };
    if (notice !== null) return judgeReportedGap(notice, mode);
    return { errors: [`without a notice, ${missing.join(", ")} never arrived`], resynchronize: null };
  }

  async #settle(totals: StreamTotals, name: string, verdict: DeliveryVerdict, resynchronize: () => Promise<void>) {
    totals.errors.push(...verdict.errors.map((error) => `${name}: ${error}`));
    if (verdict.excuse !== undefined) totals.excuse([verdict.excuse]);
    if (verdict.resynchronize === null) return;
    console.error(`  resynchronizing ${name}: ${verdict.resynchronize}`);
    totals.resynchronizations.push(`${name}: ${verdict.resynchronize}`);
    await resynchronize();
    // Entries about the old stream must not excuse a gap in the new one.
    await this.#newHistory(name);
  }

  /** A node that has rejoined must fetch the WAL for its slots. Until then, it is not ready for the next round's failover. */
  async #waitUntilCarried(): Promise<void> {
    const isReady = async () => {
      const findings = await onPrimary(this.cluster)<{ text: string }>(
        "SELECT concat(node_id, ': ', problem) AS text FROM pg_replica.readiness() WHERE 'slots' = ANY (blocks)",
      );
      return findings.length === 0 || findings.map(({ text }) => text).join("; ");
    };
    await waitFor("every node to be able to carry the slots", isReady, this.options.healMs, 1000);
  }

  async #compareRestore(totals: StreamTotals): Promise<string[]> {
    const { cluster, archive } = this;
    const inCluster = async (table: "stream_rows" | "inbound_rows") =>
      (await expectSameAnswer<{ id: number }>(cluster, idsQuery(table))).map(({ id }) => id);
    const inbound = await inCluster("inbound_rows");
    const existing = [...(await inCluster("stream_rows")), ...inbound];
    const required = [...this.#kept, ...inbound];
    // A base backup taken in the last comparison needs the WAL that followed it.
    if (totals.errors.length === 0) await archive.catchUp(cluster, this.options.resumeMs, async () => false);
    const server = await archive.restore(cluster);
    this.#stops.push(() => server.destroy());
    await server.startAndRecover(restoreMs);
    const received = [...(await idsIn(server.ask, "stream_rows")), ...(await idsIn(server.ask, "inbound_rows"))];
    totals.rows.restore = required.length;
    return describeDifference(compareRows({ required, existing, received }));
  }

  async #newHistory(reader: string): Promise<string[]> {
    const rows = await onPrimary(this.cluster)<{ index: string; description: string }>(
      `SELECT index, description FROM pg_replica.history() WHERE index > ${this.#historyRead.get(reader) ?? 0} ORDER BY 1`,
    );
    const last = rows.at(-1);
    if (last !== undefined) this.#historyRead.set(reader, Number(last.index));
    return rows.map(({ description }) => description);
  }

  async #startOutside(): Promise<PlainServer> {
    const { cluster } = this;
    const pgdata = join(cluster.directory, "outside");
    const password = ["--auth=scram-sha-256", "--pwfile", join(cluster.directory, "password")];
    await runClusterTool(cluster, "initdb", ["--no-sync", "--encoding=UTF8", "-U", cluster.user, ...password, pgdata]);
    const server = await PlainServer.adopt(cluster, pgdata, this.outsideAddress, {
      wal_level: "logical",
      // Notice a lost host, and reconnect, sooner than by default.
      wal_receiver_timeout: "15s",
      wal_sender_timeout: "15s",
      wal_retrieve_retry_interval: "1s",
    });
    this.#stops.push(() => server.destroy());
    await server.startAndRecover(this.options.healMs);
    return server;
  }

  get #parts(): Parts {
    if (this.#started === null) throw new Error("the streams have not been started");
    return this.#started;
  }
}
