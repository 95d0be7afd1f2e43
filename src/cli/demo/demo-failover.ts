/**
 * `demo --failover`: writes a row that no standby receives and switches off the primary's host. A multi-host client must
 * be able to write again, and the old primary must rejoin without that row. In quorum mode, the row must not have been
 * acknowledged, and every acknowledged row must survive. If only the server crashes, such a row must survive in
 * asynchronous mode too.
 */
import type pg from "pg";
import type { HistoryEntry } from "../../control/state/control-state.js";
import { tokensEqual } from "../../control/values/token.js";
import { toClientConfig } from "../../postgres/client/conninfo.js";
import { type Acknowledgement, ClusterWriter, prepareTable, withClient } from "./cluster-writer.js";
import type { DemoCluster, DemoNode } from "./demo-cluster.js";

export interface FailoverStep {
  readonly what: string;
  readonly afterMs: number;
  readonly detail: string;
}

export interface FailoverResult {
  readonly from: string;
  readonly to: string;
  readonly steps: readonly FailoverStep[];
  readonly checks: readonly string[];
}

const table = "demo_writes";
const deadlineMs = 60_000;

/** @throws Error that says which check failed and what was seen instead */
export async function runFailoverRounds(
  cluster: DemoCluster,
  rounds: number,
  onRound: (result: FailoverResult) => void,
  { quorum }: { readonly quorum: boolean } = { quorum: false },
): Promise<void> {
  await withWriter(cluster, async (writer) => {
    for (let round = 1; round <= rounds; round++) onRound(await failoverRound(cluster, writer, round, quorum));
  });
}

/**
 * Kills the primary's postmaster just after a commit that no standby has. For asynchronous mode only.
 * @throws Error if an acknowledged row is lost
 */
export function runCrashRound(cluster: DemoCluster): Promise<FailoverResult> {
  return withWriter(cluster, async (writer) => {
    const old = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
    await waitForWriter(cluster, writer, performance.now());
    const keptId = 0;
    await writeUnreplicated(cluster, old, keptId);
    const faultWallMs = Date.now();
    const faultMs = performance.now();
    const { token } = await old.view();
    const pid = old.killPostmaster();
    const witness = cluster.nodes.find((node) => node !== old) as DemoNode;
    const isNew = async () => {
      const view = await witness.view();
      return (view.phase === "steady" && !tokensEqual(view.token, token)) || `the primary is ${view.primary}`;
    };
    await cluster.waitFor("a new primary", isNew, deadlineMs);
    const { server } = await waitForWriter(cluster, writer, performance.now());
    const first = writer.acknowledged.find(
      (write) => write.server === server && write.sentMs >= faultMs,
    ) as Acknowledgement;
    await cluster.waitForHealthy(deadlineMs);
    const kept = await expectAcknowledged(cluster.node(server), cluster, writer, [keptId]);
    const how = server === old.name ? "it recovered that row itself" : `its agent handed that row to ${server}`;
    return {
      from: old.name,
      to: server,
      checks: [`${old.name} had a row that no standby had, and ${how}`, kept],
      steps: [
        { what: "fault", afterMs: 0, detail: `SIGKILL of ${old.name}'s postmaster (pid ${pid})` },
        ...historySteps((await witness.view()).history, faultWallMs),
        { what: "first write", afterMs: first.ackedMs - faultMs, detail: `acknowledged by ${first.server}` },
      ],
    };
  });
}

async function withWriter<T>(cluster: DemoCluster, work: (writer: ClusterWriter) => Promise<T>): Promise<T> {
  const primary = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
  await withClient(serverConfig(cluster, primary), (client) => client.query(`DROP TABLE IF EXISTS ${table}`));
  await prepareTable(serverConfig(cluster, primary), table);
  const writer = new ClusterWriter({
    table,
    servers: cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) })),
  });
  writer.start();
  try {
    return await work(writer);
  } finally {
    await writer.stop();
  }
}

export function serverConfig(cluster: DemoCluster, node: DemoNode): pg.ClientConfig {
  return toClientConfig(cluster.nodeConnectionString(node.name));
}

async function failoverRound(
  cluster: DemoCluster,
  writer: ClusterWriter,
  round: number,
  quorum: boolean,
): Promise<FailoverResult> {
  const names = cluster.nodes.map((node) => node.name);
  const old = await cluster.waitForPrimary(names);
  await waitForWriter(cluster, writer, performance.now());
  const lostId = -round;
  const logBefore = (await old.logTail(100_000)).length;
  if (quorum) await waitForQuorum(cluster, old);
  const waiting = quorum ? await beginUnreplicated(cluster, old, lostId) : null;
  if (waiting === null) await writeUnreplicated(cluster, old, lostId);
  const faultMs = performance.now();
  const faultWallMs = Date.now();
  await old.killHost();
  const checks: string[] = [];

  const first = await waitForWriter(cluster, writer, faultMs, old.name);
  checks.push(`the multi-host client is writing again, on ${first.server}`);
  const fresh = cluster.node(first.server);
  old.startHost();
  await cluster.waitForHealthy(deadlineMs);
  const healthyMs = performance.now();
  checks.push("all three nodes are healthy: one primary, two streaming, three voters");

  const log = (await old.logTail(100_000)).slice(logBefore);
  const rejoined = /^(rewound|rebuilt) from .*$/m.exec(log);
  if (rejoined?.[1] !== "rewound") {
    throw new Error(`${old.name} was not rewound (${rejoined?.[0] ?? "its log shows no rejoin"})`);
  }
  checks.push(`${old.name} was rewound`);
  await expectRowGone(cluster, old, fresh, lostId);
  checks.push(`the row that only ${old.name} had is gone, and ${old.name} replays what ${fresh.name} writes`);
  if (waiting !== null) {
    if (await waiting.acknowledged) throw new Error(`${old.name} acknowledged row ${lostId}, which no standby had`);
    checks.push("that row was never acknowledged, because its commit waited for a standby");
    checks.push(await expectAcknowledged(fresh, cluster, writer));
  }
  return {
    from: old.name,
    to: fresh.name,
    checks,
    steps: [
      { what: "fault", afterMs: 0, detail: `SIGKILL of every process of ${old.name}, as in a power failure` },
      ...historySteps((await fresh.view()).history, faultWallMs),
      { what: "first write", afterMs: first.ackedMs - faultMs, detail: `acknowledged by ${first.server}` },
      {
        what: "rejoined",
        afterMs: healthyMs - faultMs,
        detail: `${old.name} was rewound and streams from ${fresh.name}`,
      },
    ],
  };
}

/** Times each step by its history entry. This is valid because all demo nodes share one wall clock. */
function historySteps(history: readonly HistoryEntry[], sinceMs: number): FailoverStep[] {
  const names: Readonly<Record<string, string>> = {
    release: "detected",
    begin: "begun",
    promote: "elected",
    grant: "granted",
    opened: "promoted",
  };
  return history.flatMap((entry) => {
    const what = names[entry.kind];
    if (what === undefined || entry.atMs < sinceMs) return [];
    return [{ what, afterMs: entry.atMs - sinceMs, detail: entry.text }];
  });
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

/** Commits a row in asynchronous mode with the walsenders frozen, so that no standby receives it. */
async function writeUnreplicated(cluster: DemoCluster, node: DemoNode, id: number): Promise<void> {
  await withClient(serverConfig(cluster, node), async (client) => {
    const { rows } = await client.query<{ pid: number }>("SELECT pid FROM pg_stat_replication");
    for (const { pid } of rows) process.kill(pid, "SIGSTOP");
    await client.query(`INSERT INTO ${table} (id) VALUES ($1)`, [id]);
  });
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

/** Resolves once the commit is waiting for a standby. `acknowledged` gives its eventual outcome. */
async function beginUnreplicated(
  cluster: DemoCluster,
  node: DemoNode,
  id: number,
): Promise<{ readonly acknowledged: Promise<boolean> }> {
  const config = serverConfig(cluster, node);
  return withClient(config, async (client) => {
    const { rows } = await client.query<{ pid: number }>("SELECT pid FROM pg_stat_replication");
    for (const { pid } of rows) process.kill(pid, "SIGSTOP");
    const statement = `INSERT INTO ${table} (id) VALUES (${id})`;
    const acknowledged = withClient(config, (writer) => writer.query(statement)).then(
      () => true,
      () => false,
    );
    await cluster.waitFor(
      `the commit of row ${id} to wait for a standby`,
      async () => {
        const waiting = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = $1";
        return (await client.query(waiting, [statement])).rowCount === 1 || "it does not";
      },
      deadlineMs,
    );
    return { acknowledged };
  });
}

async function expectAcknowledged(
  node: DemoNode,
  cluster: DemoCluster,
  writer: ClusterWriter,
  more: readonly number[] = [],
): Promise<string> {
  const told = [...more, ...writer.acknowledged.map(({ id }) => id)];
  const { rows } = await withClient(serverConfig(cluster, node), (client) =>
    client.query<{ id: string }>(`SELECT id FROM ${table}`),
  );
  const there = new Set(rows.map(({ id }) => Number(id)));
  const lost = told.filter((id) => !there.has(id));
  if (lost.length > 0)
    throw new Error(`${lost.length} of ${told.length} acknowledged rows are gone: ${lost.slice(0, 5)}`);
  return `all ${told.length} acknowledged rows are present`;
}

async function expectRowGone(cluster: DemoCluster, old: DemoNode, fresh: DemoNode, lostId: number): Promise<void> {
  const probe = lostId * 1_000_000;
  await withClient(serverConfig(cluster, fresh), (client) =>
    client.query(`INSERT INTO ${table} (id) VALUES ($1)`, [probe]),
  );
  await withClient(serverConfig(cluster, old), (client) =>
    cluster.waitFor(
      `${old.name} to replay a row of ${fresh.name} and not to have its own`,
      async () => {
        const { rows } = await client.query<{ id: string }>(`SELECT id FROM ${table} WHERE id IN ($1, $2)`, [
          lostId,
          probe,
        ]);
        const ids = rows.map((row) => Number(row.id));
        if (ids.includes(lostId)) throw new Error(`row ${lostId}, which was never replicated, is still on ${old.name}`);
        return ids.includes(probe) || `row ${probe} has not arrived`;
      },
      deadlineMs,
    ),
  );
}

export function describeRound(result: FailoverResult): string {
  const width = Math.max(...result.steps.map((step) => step.what.length));
  const steps = result.steps.map(
    (step) => `  ${step.what.padEnd(width)}  ${step.afterMs.toFixed(0).padStart(6)} ms  ${step.detail}`,
  );
  return [
    result.from === result.to ? `crash of ${result.from}` : `failover from ${result.from} to ${result.to}`,
    ...steps,
    ...result.checks.map((check) => `  ok: ${check}`),
  ].join("\n");
}
