// The tables whose rows the streams carry. They have no keys, so that a repeated row shows instead of stopping a stream.
import type pg from "pg";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { ask, names } from "../../support/checks.js";

export type Ask = <T extends pg.QueryResultRow>(text: string) => Promise<T[]>;

export function onPrimary(cluster: DemoCluster): Ask {
  return async (text) => ask(cluster, (await cluster.waitForPrimary(names(cluster))).name, text);
}

/** The cluster publishes stream_rows and subscribes to inbound_rows. Negative IDs are markers, which are not compared. */
export const sharedTables = `
CREATE TABLE stream_rows (id bigint NOT NULL, shapes int NOT NULL DEFAULT 0);
CREATE TABLE inbound_rows (id bigint NOT NULL);`;

export type Table = "stream_rows" | "inbound_rows";

export const idsQuery = (table: Table) => `SELECT id::float8 FROM ${table} WHERE id > 0 ORDER BY id`;

export async function idsIn(server: Ask, table: Table): Promise<number[]> {
  return (await server<{ id: number }>(idsQuery(table))).map(({ id }) => id);
}

/** Writes a row to each table and then renames its column, which leaves dead catalog rows that decoding needs. */
export const reshapeFunction = `
CREATE FUNCTION reshape(id bigint, tables text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  target text;
  note text;
BEGIN
  INSERT INTO stream_rows VALUES (id, cardinality(tables));
  FOREACH target IN ARRAY tables LOOP
    EXECUTE format('LOCK TABLE %I', target);
    SELECT attname INTO note FROM pg_attribute WHERE attrelid = target::regclass AND attnum = 2;
    EXECUTE format('INSERT INTO %I VALUES (%s, %L)', target, id, note);
    EXECUTE format('ALTER TABLE %I RENAME %I TO %I', target, note, 'note_' || id);
  END LOOP;
  RETURN (pg_replica.lease()).token;
END $$;`;

export const createShape = (table: string) => `CREATE TABLE IF NOT EXISTS ${table} (id bigint, note_0 varchar(30));`;

/** Changes throughout a round. */
export const busyShape = "shape_busy";

/** Change once, before the faults of a round. They are enough to fill whole catalog pages, as only those are pruned. */
export const shapesOf = (round: number) => Array.from({ length: 40 }, (_, index) => `shape_${round}_${index}`);
