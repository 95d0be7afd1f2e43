// Helpers for tests of users' replication slots.

import { isDeepStrictEqual } from "node:util";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { ask, names, standing } from "./checks.js";
import { succeed } from "./commands.js";

export const deadlineMs = 90_000;

export const numbers = (from: number, to: number) =>
  Array.from({ length: to - from + 1 }, (_, at) => String(from + at));

export const insert = (cluster: DemoCluster, node: string, from: number, to = from) =>
  ask(cluster, node, `INSERT INTO changes SELECT generate_series(${from}, ${to})`);

/** Consumes a test_decoding slot, and returns the values that were inserted into the table "changes". */
export async function consume(cluster: DemoCluster, node: string, slot: string): Promise<string[]> {
  const rows = await ask<{ data: string }>(
    cluster,
    node,
    `SELECT data FROM pg_logical_slot_get_changes('${slot}', NULL, NULL)`,
  );
  return rows.flatMap(({ data }) => /^table public\.changes: INSERT: n\[integer\]:(\d+)/.exec(data)?.[1] ?? []);
}

export async function roles(cluster: DemoCluster): Promise<{ primary: string; next: string; other: string }> {
  const { primary } = await standing(cluster);
  const [next = "", other = ""] = names(cluster).filter((name) => name !== primary);
  return { primary, next, other };
}

export async function switchOver(cluster: DemoCluster, to: string): Promise<void> {
  await succeed(cluster, to, "switchover", "--candidate", to, "--yes");
  await cluster.waitForHealthy(deadlineMs);
}

export async function waitUntilTrue(cluster: DemoCluster, node: string, condition: string): Promise<void> {
  const holds = async () => (await ask(cluster, node, `SELECT WHERE ${condition}`)).length > 0;
  await waitFor(`${condition} on ${node}`, holds, deadlineMs);
}

/**
 * Waits until every node has exactly these users' slots, and has had them in the same state since the call. A connected
 * consumer confirms each of the agent's commit probes, so the nodes may never be level at one moment.
 */
export async function waitForCopies(cluster: DemoCluster, slots: readonly string[]): Promise<void> {
  const sql = `SELECT slot_name, plugin, database, restart_lsn, confirmed_flush_lsn, catalog_xmin, to_jsonb(s) -> 'two_phase'
    FROM pg_replication_slots s WHERE slot_name !~ '^pg_' AND NOT temporary ORDER BY 1`;
  const seen = names(cluster).map(() => new Set<string>());
  const areEqual = async () => {
    const found = await Promise.all(names(cluster).map((name) => ask(cluster, name, sql)));
    const isComplete = found.every((rows) =>
      isDeepStrictEqual(
        rows.map((row) => row.slot_name),
        slots,
      ),
    );
    const states = found.map((rows) => JSON.stringify(rows));
    for (const [index, state] of states.entries()) seen[index]?.add(state);
    return (isComplete && states.some((state) => seen.every((had) => had.has(state)))) || states.join(", ");
  };
  await waitFor(`the slots [${slots}] on every node`, areEqual, deadlineMs);
}
