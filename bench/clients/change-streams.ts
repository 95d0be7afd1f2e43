/** Counts the acknowledged rows that a subscriber and pg_recvlogical miss when primaries crash in quorum mode. */

import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode, DemoOptions } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";

export interface ChangeStreamOptions extends Pick<DemoOptions, "bindir" | "failoverTimeoutMs" | "onStep"> {
  readonly failovers: number;
}

export interface ConsumerResult {
  /** Acknowledged rows that never arrived. */
  readonly missed: number;
  /** Rows that arrived although a failover lost them. */
  readonly phantoms: number;
  readonly duplicates: number;
}

export interface ChangeStreamResult {
  readonly failovers: number;
  readonly acknowledged: number;
  readonly subscriber: ConsumerResult;
  readonly recvlogical: ConsumerResult;
}

const deadlineMs = 120_000;
const writers = 3;
const transactionMs = 40;
const rowsPerRound = 100;

export async function measureChangeStreams(options: ChangeStreamOptions): Promise<ChangeStreamResult> {
  const create = (more: Partial<DemoOptions>) => createCluster({ ...options, ...more });
  const source = await create({ settings: { wal_level: "logical", "pg_replica.synchronous": "quorum" } });
  const target = await create({ names: ["subscriber"], settings: { wal_retrieve_retry_interval: "500ms" } });
  const stop = new AbortController();
  try {
    await source.start();
    await target.start();
    return await measure(source, target.node("subscriber"), options, stop.signal);
  } finally {
    stop.abort();
    await Promise.all([target.destroy(), source.destroy()]);
  }
}

async function measure(
  cluster: DemoCluster,
  subscriber: DemoNode,
  { failovers, onStep }: ChangeStreamOptions,
  signal: AbortSignal,
): Promise<ChangeStreamResult> {
  await subscribe(cluster, subscriber);
  const received = receive(cluster, signal);
  const load = { acknowledged: [] as number[], nextId: 1, isStopped: false };
  const writing = Array.from({ length: writers }, () => write(cluster, load, signal));
  /** Both consumers work in commit order, so a row that is missing after this never arrives. */
  const waitForRow = (id: number) =>
    waitFor(
      `both consumers to receive row ${id}`,
      async () => received.includes(id) && (await query(subscriber, `SELECT FROM events WHERE id = ${id}`)).length > 0,
      deadlineMs,
    );
  for (let round = 1; round <= failovers; round++) {
    const primary = await waitUntilProtected(cluster);
    // Lets the slots' restart positions advance.
    await query(primary, "CHECKPOINT");
    const goal = load.acknowledged.length + rowsPerRound;
    await waitFor("the writers to make progress", () => load.acknowledged.length >= goal, deadlineMs);
    await waitForRow(load.acknowledged.at(-1) ?? 0);
    onStep?.(`failover ${round} of ${failovers}`);
    await crash(cluster, primary, round % 2 === 0);
  }
  const primary = await waitUntilProtected(cluster);
  load.isStopped = true;
  await Promise.all(writing);
  await query(primary, "INSERT INTO events VALUES (0)");
  await waitForRow(0);
  const idsOn = async (node: DemoNode) => (await query(node, "TABLE events")).map(({ id }) => id);
  const committed = new Set(await idsOn(primary));
  return {
    failovers,
    acknowledged: load.acknowledged.length,
    subscriber: compare(await idsOn(subscriber), load.acknowledged, committed),
    recvlogical: compare(received, load.acknowledged, committed),
  };
}

function query(node: DemoNode, text: string): Promise<Array<{ id: number }>> {
  return withClient(serverConfig(node.cluster, node), async (client) => (await client.query(text)).rows);
}

async function subscribe(cluster: DemoCluster, subscriber: DemoNode): Promise<void> {
  const primary = await waitUntilProtected(cluster);
  await query(primary, "CREATE TABLE events (id int); CREATE PUBLICATION events FOR TABLE events");
  await query(primary, "SELECT pg_create_logical_replication_slot('recvlogical', 'test_decoding')");
  await query(subscriber, "CREATE TABLE events (id int)");
  await query(
    subscriber,
    `CREATE SUBSCRIPTION events CONNECTION '${cluster.connectionString()}' PUBLICATION events WITH (copy_data = off)`,
  );
  const slots = "SELECT FROM pg_replication_slots WHERE slot_type = 'logical'";
  for (const node of cluster.nodes) {
    await waitFor(`both slots on ${node.name}`, async () => (await query(node, slots)).length === 2, deadlineMs);
  }
}

/** Runs one pg_recvlogical, which reconnects by itself and resumes at its own position. */
function receive(cluster: DemoCluster, signal: AbortSignal): readonly number[] {
  const ids: number[] = [];
  const args = ["-d", cluster.connectionString(), "-S", "recvlogical", "--start", "-F", "1", "-s", "1", "-f", "-"];
  const child = spawn(join(cluster.bindir, "pg_recvlogical"), args, { stdio: ["ignore", "pipe", "ignore"] });
  signal.addEventListener("abort", () => child.kill("SIGKILL"));
  createInterface(child.stdout).on("line", (line) => {
    const match = /^table public\.events: INSERT: id\[integer\]:(\d+)$/.exec(line);
    if (match !== null) ids.push(Number(match[1]));
  });
  return ids;
}

/** The writers' transactions overlap, so that some are in progress at every restart position. */
async function write(
  cluster: DemoCluster,
  load: { acknowledged: number[]; nextId: number; isStopped: boolean },
  signal: AbortSignal,
): Promise<void> {
  while (!load.isStopped && !signal.aborted) {
    await sleep(200);
    const primary = await cluster.primary();
    if (primary === null) continue;
    // A row whose commit fails is not counted as acknowledged.
    await withClient(serverConfig(cluster, primary), async (client) => {
      while (!load.isStopped && !signal.aborted) {
        const id = load.nextId++;
        await client.query(`INSERT INTO events VALUES (${id}); SELECT pg_sleep(${transactionMs / 1000})`);
        load.acknowledged.push(id);
      }
    }).catch(() => undefined);
  }
}

async function waitUntilProtected(cluster: DemoCluster): Promise<DemoNode> {
  await cluster.waitForHealthy(deadlineMs);
  const primary = await cluster.waitForPrimary(cluster.nodes.map(({ name }) => name));
  const isInForce = async () => (await primary.view()).syncSet?.members.length === cluster.nodes.length;
  await waitFor("quorum mode on all nodes", isInForce, deadlineMs);
  return primary;
}

/** A host crash follows a short stall of replication, so that the primary has commits that no standby has. */
async function crash(cluster: DemoCluster, primary: DemoNode, isHost: boolean): Promise<void> {
  if (isHost) {
    const senders =
      "SELECT active_pid AS id FROM pg_replication_slots WHERE active AND slot_name ~ '^pg_replica_[0-9]'";
    for (const { id } of await query(primary, senders)) process.kill(id, "SIGSTOP");
    await sleep(10 * transactionMs);
    await primary.killHost();
  } else primary.killPostmaster();
  await cluster.waitForPrimary(
    cluster.nodes.filter((node) => node !== primary).map(({ name }) => name),
    deadlineMs,
  );
  if (isHost) primary.startHost();
}

function compare(
  received: readonly number[],
  acknowledged: readonly number[],
  committed: ReadonlySet<number>,
): ConsumerResult {
  const distinct = new Set(received);
  return {
    missed: acknowledged.filter((id) => !distinct.has(id)).length,
    phantoms: [...distinct].filter((id) => !committed.has(id)).length,
    duplicates: received.length - distinct.size,
  };
}
