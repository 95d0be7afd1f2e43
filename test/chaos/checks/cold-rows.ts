// Tables that no transaction changes for good after their creation, and the check that every node still has their rows.
import assert from "node:assert/strict";
import type { Ask } from "../streams/tables.js";

export const coldTables = Array.from({ length: 12 }, (_, index) => `cold_${index}`);
const rowCount = 100;

/** Autovacuum would log the pages, which repairs them on the other nodes. */
export const createColdTables = coldTables
  .map(
    (table) => `CREATE TABLE ${table} (id int, value int) WITH (autovacuum_enabled = off);
                INSERT INTO ${table} SELECT id, 0 FROM generate_series(1, ${rowCount}) id`,
  )
  .join(";");

export interface ColdRow {
  readonly table: string;
  readonly id: number;
  readonly value: number;
}

/** @returns one sentence for each table whose rows are not the acknowledged ones */
export function checkColdRows(node: string, rows: readonly ColdRow[]): string[] {
  return coldTables.flatMap((table) => {
    const found = rows.filter((row) => row.table === table);
    const kept = new Set(found.filter(({ id, value }) => id >= 1 && id <= rowCount && value === 0).map(({ id }) => id));
    if (kept.size === rowCount && found.length === rowCount) return [];
    const others = found.length - kept.size;
    return `${table} on ${node} has ${kept.size} of ${rowCount} acknowledged rows, and ${others} that nobody committed`;
  });
}

/** @param servers the primary must come last, because its reads log whole pages, which overwrite those of the standbys */
export async function expectColdRows(servers: ReadonlyMap<string, Ask>): Promise<void> {
  const query = coldTables.map((table) => `SELECT '${table}' AS table, id, value FROM ${table}`).join(" UNION ALL ");
  const problems: string[] = [];
  for (const [node, server] of servers) problems.push(...checkColdRows(node, await server<ColdRow>(query)));
  assert(problems.length === 0, problems.join("; "));
}
