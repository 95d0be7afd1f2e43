// Waits until the nodes of a cluster can be compared, and then has checks/tables.ts compare them.
import assert from "node:assert/strict";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { ask, names, standbysBehind } from "../support/checks.js";
import { compareNodes, type Databases } from "./checks/tables.js";

export function databasesOn(cluster: DemoCluster, node: string): Databases {
  return (database) => (text) => ask(cluster, node, text, { database });
}

/**
 * Compares tables that no client changes any more. The first difference counts, because a comparison can itself repair it.
 * @param statements matches the statements that change those tables. The server may still run one that its client has given up.
 */
export async function expectEqualRows(cluster: DemoCluster, tables: string, statements = ""): Promise<void> {
  const busySql = `
    SELECT query FROM pg_stat_activity
     WHERE backend_type = 'client backend' AND (backend_xid IS NOT NULL OR wait_event_type = 'Lock') AND query ~ '${statements}'`;
  const compareWhenQuiet = async () => {
    const { name: primary } = await cluster.waitForPrimary(names(cluster));
    const [busy] = await ask<{ query: string }>(cluster, primary, busySql);
    return busy === undefined ? compare(cluster, tables) : `${primary} still runs ${busy.query}`;
  };
  const problems = await waitFor("the tables to be compared", compareWhenQuiet, 60_000, 200);
  assert(problems.length === 0, problems.join(", "));
}

/** Compares all tables with the catalogs. Autovacuum may change those at any time, so only a lasting difference counts. */
export async function expectEqualCatalogs(cluster: DemoCluster): Promise<void> {
  const areEqual = async () => {
    const result = await compare(cluster, "");
    return typeof result === "string" ? result : result.join(", ") || true;
  };
  await waitFor("every node to have the same tables", areEqual, 60_000, 200);
}

/** @returns the differences, or, as `waitFor` expects it, which standbys are behind */
async function compare(cluster: DemoCluster, pattern: string): Promise<string[] | string> {
  const { name: primary } = await cluster.waitForPrimary(names(cluster));
  const on = (node: string) => [node, databasesOn(cluster, node)] as const;
  const standbys = names(cluster).filter((name) => name !== primary);
  return (await standbysBehind(cluster)) || compareNodes(on(primary), new Map(standbys.map(on)), pattern);
}
