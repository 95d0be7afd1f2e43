// Compares the contents of tables between servers. Equal WAL positions do not prove that they are equal.
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { ask, names, standbysBehind } from "../support/checks.js";
import type { Ask } from "./streams/tables.js";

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

/** The default includes the catalogs. Autovacuum may change those at any time, so only a lasting difference counts. */
export async function expectEqualTables(cluster: DemoCluster, pattern = ""): Promise<void> {
  const nodes = names(cluster);
  const compare = async () => {
    const all = await Promise.all(nodes.map((node) => checksumsOf((text) => ask(cluster, node, text), pattern)));
    const problems = all.flatMap((checksums, index) =>
      differingTables(all[0] ?? checksums, checksums).map(
        (table) => `${table} differs on ${nodes[0]} and ${nodes[index]}`,
      ),
    );
    return problems.join(", ") || true;
  };
  await waitFor("every node to have the same tables", async () => (await standbysBehind(cluster)) || compare(), 60_000);
}
