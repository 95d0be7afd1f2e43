/**
 * `demo --failover`: writes a row that no standby receives and switches off the primary's host. A multi-host client must
 * be able to write again, and the old primary must rejoin without that row.
 */
import type pg from "pg";
import type { HistoryEntry } from "../../control/state/control-state.js";
import { toClientConfig } from "../../postgres/client/conninfo.js";
import { type Acknowledgement, ClusterWriter, prepareTable, withClient } from "./cluster-writer.js";
import type { DemoCluster, DemoNode } from "./demo-cluster.js";

export interface FailoverStep {
  /** The time since the fault. */
  readonly afterMs: number;
  readonly text: string;
}

export interface FailoverResult extends Commits {
  readonly from: string;
  readonly to: string;
  readonly steps: readonly FailoverStep[];
}

interface Commits {
  /** The number of commits that were acknowledged during the round. */
  readonly acknowledged: number;
  /** How many of those the new primary lacks. */
  readonly lost: number;
}

const table = "demo_writes";
/** The row that no standby receives. The writer's own IDs are positive. */
const unreplicatedId = 0;
const deadlineMs = 60_000;

/** Runs `statement` on `primary` so that no standby receives it. `acknowledged` gives its eventual outcome. */
export type BlockedWrite = (
  cluster: DemoCluster,
  primary: DemoNode,
  statement: string,
) => Promise<{ readonly acknowledged: Promise<boolean> }>;

/**
 * Kills every process of the primary just after a commit that no standby has, and starts that node again.
 * @param write the default is for quorum mode
 * @throws Error that says which check failed and what was seen instead
 */
export function runHostLossRound(
  cluster: DemoCluster,
  write: BlockedWrite = beginUnreplicated,
): Promise<FailoverResult> {
  return withWriter(cluster, async (writer, old) => {
    const logBefore = (await old.logTail(100_000)).length;
    const blocked = await write(cluster, old, `INSERT INTO ${table} (id) VALUES (${unreplicatedId})`);
    const faultMs = performance.now();
    const faultWallMs = Date.now();
    await old.killHost();

    const first = await waitForWriter(cluster, writer, faultMs, old.name);
    const fresh = cluster.node(first.server);
    old.startHost();
    await cluster.waitForHealthy(deadlineMs);
    const healthyMs = performance.now();

    const log = (await old.logTail(100_000)).slice(logBefore);
    const rejoined = /^(rewound|rebuilt) from .*$/m.exec(log);
    if (rejoined?.[1] !== "rewound") {
      throw new Error(`${old.name} was not rewound (${rejoined?.[0] ?? "its log shows no rejoin"})`);
    }
    await expectRowGone(cluster, old, fresh);
    const commits = await countCommits(cluster, fresh, writer, (await blocked.acknowledged) ? [unreplicatedId] : []);
    const steps = [
      ...historySteps((await fresh.view()).history, faultWallMs),
      firstWriteStep(first, faultMs),
      { afterMs: healthyMs - faultMs, text: `Node ${old.name} was started again and rewound, and is now a standby.` },
    ];
    return { from: old.name, to: fresh.name, steps, ...commits };
  });
}

/** Runs `work` once a client is writing to a new table on the primary. */
async function withWriter<T>(
  cluster: DemoCluster,
  work: (writer: ClusterWriter, primary: DemoNode) => Promise<T>,
): Promise<T> {
  const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
  await withClient(serverConfig(cluster, primary), (client) => client.query(`DROP TABLE IF EXISTS ${table}`));
  await prepareTable(serverConfig(cluster, primary), table);
  await waitForStandbys(cluster, primary);
  const writer = new ClusterWriter({
    table,
    servers: cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) })),
  });
  writer.start();
  try {
    await waitForWriter(cluster, writer, performance.now());
    return await work(writer, primary);
  } finally {
    await writer.stop();
  }
}

export function serverConfig(cluster: DemoCluster, node: DemoNode): pg.ClientConfig {
  return toClientConfig(cluster.nodeConnectionString(node.name));
}

/** Waits until the standbys have the primary's WAL so far, so that a failover cannot lose the table itself. */
async function waitForStandbys(cluster: DemoCluster, primary: DemoNode): Promise<void> {
  await withClient(serverConfig(cluster, primary), async (client) => {
    const { rows } = await client.query<{ lsn: string }>("SELECT pg_current_wal_flush_lsn() AS lsn");
    const behind = "SELECT FROM pg_stat_replication WHERE flush_lsn < $1";
    const haveAll = async () => (await client.query(behind, [rows[0]?.lsn])).rowCount === 0;
    await cluster.waitFor(`the standbys to receive the table ${table}`, haveAll, deadlineMs);
  });
}

/** Times each step by its history entry. This is valid because all demo nodes share one wall clock. */
function historySteps(history: readonly HistoryEntry[], sinceMs: number): FailoverStep[] {
  return history
    .filter(({ kind, atMs }) => (kind === "begin" || kind === "promote") && atMs >= sinceMs)
    .map(({ atMs, text }) => ({ afterMs: atMs - sinceMs, text }));
}

function firstWriteStep({ ackedMs, server }: Acknowledgement, faultMs: number): FailoverStep {
  return { afterMs: ackedMs - faultMs, text: `The client commits again, on ${server}.` };
}

/** Waits until a server other than `notBy` acknowledges a statement that was sent after `sinceMs`. */
async function waitForWriter(
  cluster: DemoCluster,
  writer: ClusterWriter,
  sinceMs: number,
  notBy?: string,
): Promise<Acknowledgement> {
  const find = () => writer.acknowledged.find(({ sentMs, server }) => sentMs >= sinceMs && server !== notBy);
  await cluster.waitFor(
    `the client to write again${notBy === undefined ? "" : ` on a node other than ${notBy}`}`,
    () => find() !== undefined || writer.describe(),
    deadlineMs,
  );
  return find() as Acknowledgement;
}

/** Waits until commits need an acknowledgement from either of the two standbys. */
export async function waitForQuorum(cluster: DemoCluster, node: DemoNode): Promise<void> {
  await withClient(serverConfig(cluster, node), (client) =>
    cluster.waitFor(
      `quorum mode to be in force on ${node.name}`,
      async () => {
        const { rows } = await client.query<{ seen: string }>(
          "SELECT concat_ws(' ', synchronous, current_setting('synchronous_standby_names')) AS seen FROM pg_replica.status()",
        );
        const seen = rows[0]?.seen ?? "";
        const standbys = /^quorum ANY \d+ \((.*)\)$/.exec(seen)?.[1]?.split(", ") ?? [];
        return standbys.length === cluster.nodes.length - 1 || seen;
      },
      deadlineMs,
    ),
  );
}

/** Freezes the WAL senders, and resolves once the commit is waiting for a standby. */
async function beginUnreplicated(cluster: DemoCluster, node: DemoNode, statement: string): ReturnType<BlockedWrite> {
  await waitForQuorum(cluster, node);
  const config = serverConfig(cluster, node);
  return withClient(config, async (client) => {
    const { rows } = await client.query<{ pid: number }>("SELECT pid FROM pg_stat_replication");
    for (const { pid } of rows) process.kill(pid, "SIGSTOP");
    const acknowledged = withClient(config, (writer) => writer.query(statement)).then(
      () => true,
      () => false,
    );
    await cluster.waitFor(
      `a commit to wait for a standby`,
      async () => {
        const waiting = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = $1";
        return (await client.query(waiting, [statement])).rowCount === 1 || "it does not";
      },
      deadlineMs,
    );
    return { acknowledged };
  });
}

/** @param more acknowledged rows that the writer did not insert */
async function countCommits(
  cluster: DemoCluster,
  primary: DemoNode,
  writer: ClusterWriter,
  more: readonly number[],
): Promise<Commits> {
  const told = [...more, ...writer.acknowledged.map(({ id }) => id)];
  const { rows } = await withClient(serverConfig(cluster, primary), (client) =>
    client.query<{ id: string }>(`SELECT id FROM ${table}`),
  );
  const there = new Set(rows.map(({ id }) => Number(id)));
  return { acknowledged: told.length, lost: told.filter((id) => !there.has(id)).length };
}

async function expectRowGone(cluster: DemoCluster, old: DemoNode, fresh: DemoNode): Promise<void> {
  const probe = -1;
  await withClient(serverConfig(cluster, fresh), (client) =>
    client.query(`INSERT INTO ${table} (id) VALUES ($1)`, [probe]),
  );
  await withClient(serverConfig(cluster, old), (client) =>
    cluster.waitFor(
      `${old.name} to replay a row of ${fresh.name} and not to have its own`,
      async () => {
        const { rows } = await client.query<{ id: string }>(`SELECT id FROM ${table} WHERE id IN ($1, $2)`, [
          unreplicatedId,
          probe,
        ]);
        const ids = rows.map((row) => Number(row.id));
        if (ids.includes(unreplicatedId)) throw new Error(`the row that was never replicated is still on ${old.name}`);
        return ids.includes(probe) || `row ${probe} has not arrived`;
      },
      deadlineMs,
    ),
  );
}
