// What a running server has besides its tables, and what an adoption must therefore keep.
import assert from "node:assert/strict";

/** Runs one statement as a superuser, and returns the first value of its result as text. */
type Sql = (statement: string) => Promise<string>;

export const belongingsSettings = { wal_level: "logical", max_prepared_transactions: "2" };

const summary = `SELECT concat_ws(' ',
  (SELECT string_agg(concat(slot_name, '@', coalesce(confirmed_flush_lsn, restart_lsn)), ' ' ORDER BY slot_name)
    FROM pg_replication_slots WHERE slot_name IN ('feed', 'receiver')),
  (SELECT string_agg(gid, ' ') FROM pg_prepared_xacts),
  (SELECT string_agg(concat(subname, '@', remote_lsn), ' ')
    FROM pg_subscription s JOIN pg_replication_origin_status ON external_id = 'pg_' || s.oid))`;

const unread =
  "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) WHERE data LIKE 'table public.fed%'";

/**
 * Creates a slot of each kind, a subscription and a prepared transaction.
 * @returns a check that a primary still has them in the same state
 */
export async function createBelongings(sql: Sql): Promise<(sql: Sql) => Promise<void>> {
  for (const statement of [
    "CREATE TABLE fed (id int)",
    "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')",
    "SELECT pg_create_physical_replication_slot('receiver', true)",
    "INSERT INTO fed VALUES (1)",
    "CREATE SUBSCRIPTION upstream CONNECTION 'dbname=none' PUBLICATION everything WITH (connect = false)",
    "SELECT pg_replication_origin_advance('pg_' || oid, '1/23') FROM pg_subscription",
    "BEGIN; INSERT INTO fed VALUES (2); PREPARE TRANSACTION 'undecided'",
  ])
    await sql(statement);
  const before = await sql(summary);
  assert.match(before, /^feed@\S+ receiver@\S+ undecided upstream@1\/23$/);
  return async (later) => {
    assert.equal(await later(summary), before);
    assert.equal(await later(unread), "1");
  };
}
