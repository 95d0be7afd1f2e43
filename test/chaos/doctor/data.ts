// The data that a new primary must have: the rows of a light load, and a table in a tablespace.

import { readdirSync, renameSync, rmdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { ClusterWriter, prepareTable } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { describeError } from "../../../src/control/errors.js";
import { waitFor } from "../../harness/wait.js";
import type { Volume } from "../../lab/volume.js";
import { ask, expectIdentical, expectSameAnswer, names } from "../../support/checks.js";
import type { Ask } from "../streams/tables.js";

/** For a reader that blocks replay. */
export const readerTable = "reader_rows";
const loadTable = "load_rows";
const coldRows = 1000;
const coldQuery = "SELECT count(*)::int FROM cold_rows";
const idsPerRound = 1_000_000;

export async function createData(cluster: DemoCluster, volumes: ReadonlyMap<string, Volume>): Promise<void> {
  const primary = await cluster.waitForPrimary(names(cluster));
  const run = (sql: string) => ask<{ oid: number }>(cluster, primary.name, sql);
  await prepareTable(serverConfig(cluster, primary), loadTable);
  // Servers on one machine cannot share a location, so the tablespace starts inside each data directory.
  await run(`ALTER ROLE ${cluster.user} SET allow_in_place_tablespaces = on`);
  await run("CREATE TABLESPACE cold LOCATION ''");
  await run(`ALTER ROLE ${cluster.user} RESET allow_in_place_tablespaces`);
  await run(`CREATE TABLE ${readerTable} ();
             CREATE TABLE cold_rows TABLESPACE cold AS SELECT generate_series(1, ${coldRows}) AS id`);
  // Nothing writes to the tablespace after this, so a server does not miss it until somebody reads the table.
  await run("VACUUM (FREEZE, ANALYZE) cold_rows");
  await run("CHECKPOINT");
  await expectSameAnswer(cluster, coldQuery);
  const [space] = await run("SELECT oid FROM pg_tablespace WHERE spcname = 'cold'");
  for (const [name, { path, content }] of volumes) {
    await ask(cluster, name, "CHECKPOINT");
    const link = join(cluster.node(name).pgdata, "pg_tblspc", String(space?.oid));
    // The files keep their inodes, so the running server goes on using the same ones.
    for (const entry of readdirSync(link)) renameSync(join(link, entry), join(content, entry));
    rmdirSync(link);
    symlinkSync(path, link);
  }
}

/** One client that commits five times a second. */
export async function startLoad(cluster: DemoCluster, round: number): Promise<ClusterWriter> {
  const writer = new ClusterWriter({
    table: loadTable,
    servers: cluster.nodes.map((node) => ({ name: node.name, config: serverConfig(cluster, node) })),
    firstId: round * idsPerRound,
    pauseMs: 200,
    retryMs: 500,
    leavesSilent: true,
  });
  writer.start();
  await waitFor("the first commit of the round", () => writer.last !== undefined || writer.describe());
  return writer;
}

/** An attempt that times out may still commit, so it can be repeated. It always has to wait for the standbys. */
export function commit(server: Ask): Promise<unknown> {
  return server(`INSERT INTO ${loadTable} VALUES (0) ON CONFLICT (id) DO UPDATE SET at = excluded.at`);
}

/** Describes the data that the server lacks, or returns null. @param required IDs of the load's rows */
export async function missingData(server: Ask, required: readonly number[]): Promise<string | null> {
  const rows = await server<{ id: number }>(`SELECT id::float8 FROM ${loadTable}`);
  const lost = lostRows(required, new Set(rows.map(({ id }) => id)));
  if (lost !== null) return lost;
  return server<{ count: number }>(coldQuery).then(
    ([row]) => (row?.count === coldRows ? null : `the tablespace has ${row?.count} of ${coldRows} rows`),
    (error: unknown) => `the tablespace is unreadable: ${describeError(error)}`,
  );
}

/** Call this once the cluster is healthy. @returns the IDs of the rows on every node @throws Error if data is missing */
export async function expectDataEverywhere(cluster: DemoCluster, required: readonly number[]): Promise<number[]> {
  const ids = await expectIdentical(cluster, loadTable);
  const lost = lostRows(required, ids);
  if (lost !== null) throw new Error(lost);
  const [cold] = await expectSameAnswer<{ count: number }>(cluster, coldQuery);
  if (cold?.count !== coldRows) throw new Error(`the tablespace has ${cold?.count} of ${coldRows} rows`);
  return [...ids];
}

function lostRows(required: readonly number[], there: ReadonlySet<number>): string | null {
  const lost = required.filter((id) => !there.has(id));
  return lost.length === 0 ? null : `${lost.length} acknowledged rows are gone, from ${lost[0]}`;
}
