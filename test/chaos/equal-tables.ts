// Compares the contents of tables between servers. Equal WAL positions do not prove that they are equal.
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { Hopeless, waitFor } from "../harness/wait.js";
import { ask, names, standbysBehind } from "../support/checks.js";
import type { Ask } from "./streams/tables.js";

export const userTables = "^(?!pg_|information_schema)";

/** The row count and a checksum of each logged table whose name matches the regular expression. */
export async function checksumsOf(server: Ask, pattern: string): Promise<Map<string, string>> {
  const rows = await server<{ name: string; checksum: string }>(`
    SELECT oid::regclass::text AS name, query_to_xml(
             format('SELECT count(*), sum(hashtextextended(t::text, 0)) FROM %s t', oid::regclass), false, true, '') AS checksum
      FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p' AND oid::regclass::text ~ '${pattern}'`);
  return new Map(rows.map(({ name, checksum }) => [name, checksum]));
}

export function differingTables(a: ReadonlyMap<string, string>, b: ReadonlyMap<string, string>): string[] {
  return [...new Set([...a.keys(), ...b.keys()])].filter((name) => a.get(name) !== b.get(name));
}

/** The same for every database that accepts connections. The names begin with that of the database. */
export async function checksumsOfAll(server: (database: string) => Ask, pattern: string): Promise<Map<string, string>> {
  const databases = await server("postgres")<{ name: string }>(
    "SELECT datname AS name FROM pg_database WHERE datallowconn AND datconnlimit <> -2",
  );
  const all = new Map<string, string>();
  for (const { name } of databases) {
    all.set(name, "exists");
    for (const [table, checksum] of await checksumsOf(server(name), pattern)) all.set(`${name}.${table}`, checksum);
  }
  return all;
}

export function databasesOn(cluster: DemoCluster, node: string): (database: string) => Ask {
  return (database) => (text) => ask(cluster, node, text, { database });
}

/** Returns no row while a transaction is writing. */
const lastTransactionSql = `
SELECT pg_snapshot_xmax(pg_current_snapshot())::text AS id WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL)`;

/**
 * Compares all databases. The default includes the catalogs, which autovacuum may change at any time, so there only a lasting
 * difference counts.
 */
export async function expectEqualTables(cluster: DemoCluster, pattern = ""): Promise<void> {
  const compare = async () => {
    const { name: primary } = await cluster.waitForPrimary(names(cluster));
    const lastTransaction = async () => (await ask<{ id: string }>(cluster, primary, lastTransactionSql))[0]?.id;
    const before = await lastTransaction();
    const behind = await standbysBehind(cluster);
    if (behind !== "") return behind;
    const standbys = names(cluster).filter((name) => name !== primary);
    // The primary is read last, because it logs the pages in which it sets hint bits, and those overwrite the standbys' pages.
    const found = await Promise.all(standbys.map((node) => checksumsOfAll(databasesOn(cluster, node), pattern)));
    const expected = await checksumsOfAll(databasesOn(cluster, primary), pattern);
    const problems = found
      .flatMap((checksums, index) =>
        differingTables(expected, checksums).map((table) => `${table} differs on ${primary} and ${standbys[index]}`),
      )
      .join(", ");
    if (problems === "") return true;
    if (pattern === userTables && before !== undefined && before === (await lastTransaction()))
      throw new Hopeless(problems);
    return problems;
  };
  await waitFor("every node to have the same tables", compare, 60_000, 200);
}
