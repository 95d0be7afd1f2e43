// Invariants that must hold after every fault, checked against the clients' acknowledgements and every node's tables.

import assert from "node:assert/strict";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { compareTokens, parseToken } from "../../src/control/values/token.js";
import { waitFor } from "../harness/wait.js";
import type { Load } from "./load.js";
import type { Acknowledged } from "./session-writer.js";

/** `none`: every acknowledged row is there. `unreplicated`: the end of a replaced primary's rows may be gone. */
export type AllowedLoss = "none" | "unreplicated";

export interface PrimaryStatus {
  readonly primary: string;
  readonly token: string;
  readonly timeline: number;
}

const settleMs = 60_000;

/** Waits for a primary in `among`, and returns its status. Leave out frozen nodes, which are slow to fail. */
export async function standing(
  cluster: DemoCluster,
  among: readonly string[] = names(cluster),
): Promise<PrimaryStatus> {
  const primary = await cluster.waitForPrimary(among);
  const [row] = await ask<{ token: string; timeline: number }>(
    cluster,
    primary.name,
    `SELECT (pg_replica.lease()).token,
            ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int AS timeline`,
  );
  assert(row !== undefined);
  return { primary: primary.name, ...row };
}

export function ask<T extends pg.QueryResultRow>(
  cluster: DemoCluster,
  node: string,
  text: string,
  config: pg.ClientConfig = {},
): Promise<T[]> {
  return withClient(
    { ...serverConfig(cluster, cluster.node(node)), ...config },
    async (client) => (await client.query<T>(text)).rows,
  );
}

/** Asserts exactly one promotion, of another node. */
export function expectOnePromotion(before: PrimaryStatus, after: PrimaryStatus): void {
  assert.notEqual(after.primary, before.primary);
  assert.equal(after.timeline, before.timeline + 1);
  assert(compareTokens(parseToken(after.token), parseToken(before.token)) > 0, `${after.token} after ${before.token}`);
}

export function names(cluster: DemoCluster): string[] {
  return cluster.nodes.map((node) => node.name);
}

/** Ends the load, waits until all nodes are healthy and level, and checks everything. */
export async function settle(load: Load, loss: AllowedLoss): Promise<void> {
  const { cluster } = load;
  await cluster.waitForHealthy(settleMs);
  // Clients write until the end, so that the healed cluster is seen to take writes.
  await load.waitForClient(performance.now());
  await load.stop();
  await expectStreaming(cluster);
  const ids = await expectIdentical(cluster, load.table);
  expectOneWriterAtATime(load.acknowledged);
  expectRows(load, ids, loss);
  await expectHistory(cluster);
}

/** No statement sent after the first acknowledgement under a newer token was acknowledged under an older one. */
export function expectOneWriterAtATime(acknowledged: readonly Acknowledged[]): void {
  const tenures = [...Map.groupBy(acknowledged, ({ token }) => token)]
    .map(([token, rows]) => ({ token: parseToken(token), rows }))
    .sort((a, b) => compareTokens(a.token, b.token));
  let previous: Acknowledged | null = null;
  for (const { rows } of tenures) {
    const servers = new Set(rows.map(({ server }) => server));
    assert.equal(servers.size, 1, `token ${rows[0]?.token} acknowledged on ${[...servers].join(" and ")}`);
    const first = rows.reduce((a, b) => (b.ackedMs < a.ackedMs ? b : a));
    if (previous !== null && previous.sentMs > first.ackedMs) {
      const lateMs = (previous.sentMs - first.ackedMs).toFixed(1);
      assert.fail(
        `${previous.server} (token ${previous.token}) acknowledged row ${previous.id}, sent ${lateMs} ms after ${first.server} (token ${first.token}) had acknowledged its first`,
      );
    }
    previous = rows.reduce((a, b) => (b.sentMs > a.sentMs ? b : a));
  }
}

/** What the clients know, against the `ids` that are there. */
export function expectRows(
  clients: { readonly acknowledged: readonly Acknowledged[]; readonly indeterminate: readonly number[] },
  ids: ReadonlySet<number>,
  loss: AllowedLoss,
): void {
  const { acknowledged, indeterminate } = clients;
  const known = new Set([...acknowledged.map(({ id }) => id), ...indeterminate]);
  const invented = [...ids].filter((id) => !known.has(id));
  assert.deepEqual(invented, [], "rows are there whose insert was refused");
  const lost = acknowledged.filter(({ id }) => !ids.has(id));
  if (loss === "none") {
    assert.deepEqual(
      lost.map(({ id, server, token }) => ({ id, server, token })),
      [],
      `of ${acknowledged.length} acknowledged rows ${lost.length} are gone`,
    );
    return;
  }
  for (const [token, gone] of Map.groupBy(lost, ({ token }) => token)) expectLostEnd(token, gone, acknowledged, ids);
}

/** What the replaced primary had not sent on yet is the end of its rows: nothing that survived came after it. */
function expectLostEnd(
  token: string,
  gone: readonly Acknowledged[],
  acknowledged: readonly Acknowledged[],
  ids: ReadonlySet<number>,
): void {
  const newer = acknowledged.some((row) => compareTokens(parseToken(row.token), parseToken(token)) > 0);
  assert(newer, `rows of token ${token} are gone though no newer primary has acknowledged anything`);
  const firstAckedMs = Math.min(...gone.map(({ ackedMs }) => ackedMs));
  const later = acknowledged.filter((row) => row.token === token && ids.has(row.id) && row.sentMs > firstAckedMs);
  assert.deepEqual(
    later.map(({ id }) => id),
    [],
    `of token ${token} ${gone.length} rows are gone and later ones are there`,
  );
}

/** All nodes hold the same rows of `table`. @returns their ids */
export async function expectIdentical(cluster: DemoCluster, table: string): Promise<Set<number>> {
  const rows = await expectSameAnswer<{ id: string; at: Date }>(cluster, `SELECT id, at FROM ${table} ORDER BY id`);
  return new Set(rows.map(({ id }) => Number(id)));
}

/** All nodes answer the query alike, once each has replayed what the primary has. @returns that answer */
export async function expectSameAnswer<T extends pg.QueryResultRow>(
  cluster: DemoCluster,
  query: string,
  config: pg.ClientConfig = {},
): Promise<T[]> {
  const answers = await waitFor(
    "every standby to replay the primary's WAL and answer the query",
    async () =>
      (await standbysBehind(cluster)) ||
      Promise.all(names(cluster).map((name) => ask<T>(cluster, name, query, config))),
    settleMs,
  );
  const [first = []] = answers;
  for (const [index, rows] of answers.entries()) {
    assert.deepEqual(rows, first, `${names(cluster)[index]} holds other rows than ${names(cluster)[0]}`);
  }
  return first;
}

/** Describes the standbys that have not replayed all of the primary's WAL, or returns "". */
export async function standbysBehind(cluster: DemoCluster): Promise<string> {
  const { name: primary } = await cluster.waitForPrimary(names(cluster));
  const [end] = await ask<{ lsn: string }>(cluster, primary, "SELECT pg_current_wal_lsn() AS lsn");
  const text = `SELECT pg_last_wal_replay_lsn() AS at, pg_last_wal_replay_lsn() >= '${end?.lsn}'::pg_lsn AS level`;
  const rows = await onStandbys<{ at: string; level: boolean }>(cluster, primary, text);
  const behind = rows.filter(({ row }) => row?.level !== true).map(({ name, row }) => `${name} is at ${row?.at}`);
  return behind.length === 0 ? "" : `${primary} is at ${end?.lsn}, ${behind.join(", ")}`;
}

function onStandbys<T extends pg.QueryResultRow>(
  cluster: DemoCluster,
  primary: string,
  query: string,
): Promise<Array<{ readonly name: string; readonly row: T | undefined }>> {
  const standbys = names(cluster).filter((name) => name !== primary);
  return Promise.all(standbys.map(async (name) => ({ name, row: (await ask<T>(cluster, name, query))[0] })));
}

/** Asks the servers, not the agents. */
export async function expectStreaming(cluster: DemoCluster): Promise<void> {
  await waitFor(
    "every standby's receiver to stream from the primary on its timeline",
    async () => {
      const { primary, timeline } = await standing(cluster);
      const wanted = `streaming from port ${cluster.node(primary).port} on timeline ${timeline}`;
      const rows = await onStandbys<{ seen: string }>(cluster, primary, receiverQuery);
      const others = rows.filter(({ row }) => row?.seen !== wanted);
      const seen = others.map(({ name, row }) => `${name} is ${row?.seen ?? "without a receiver"}`);
      return others.length === 0 || `${seen.join(", ")}; wanted: ${wanted}`;
    },
    settleMs,
  );
}

const receiverQuery =
  "SELECT format('%s from port %s on timeline %s', status, sender_port, received_tli) AS seen FROM pg_stat_wal_receiver";

/** Every promotion has a token of its own, and tokens grow; the servers have the newest in their WAL. */
async function expectHistory(cluster: DemoCluster): Promise<void> {
  const { primary, token } = await standing(cluster);
  const rows = await ask<{ token: string }>(
    cluster,
    primary,
    "SELECT token FROM pg_replica.history() WHERE kind = 'begin' ORDER BY index",
  );
  const tokens = rows.map((row) => parseToken(row.token));
  for (const [index, next] of tokens.slice(1).entries()) {
    const before = tokens[index];
    assert(before !== undefined && compareTokens(next, before) > 0, `tokens do not grow: ${JSON.stringify(rows)}`);
  }
  for (const name of names(cluster)) {
    const [marker] = await ask<{ token: string }>(
      cluster,
      name,
      "SELECT format('%s.%s', term, index) AS token FROM pg_replica.token",
    );
    assert.equal(marker?.token, token, `${name}'s marker`);
  }
}
