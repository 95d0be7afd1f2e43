// What one client of a pooled address can leave behind for the next.
import assert from "node:assert/strict";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../harness/wait.js";

/** Inside a function, where no proxy could see it. */
const leaveState = `DO $$BEGIN
  PERFORM set_config('app.tenant', 'ann', false), pg_advisory_lock(1), nextval('tickets');
  SET search_path = ann;
  CREATE TEMPORARY TABLE basket ();
  PREPARE mine AS SELECT;
  EXECUTE 'DECLARE held CURSOR WITH HOLD FOR SELECT';
  LISTEN news;
  SET ROLE pg_monitor;
END$$; SELECT pg_backend_pid() AS pid`;

const findState = `SELECT pg_backend_pid() AS pid, array_remove(ARRAY[
  CASE WHEN current_setting('app.tenant', true) = 'ann' THEN 'custom setting' END,
  CASE WHEN current_setting('search_path') = 'ann' THEN 'setting' END,
  CASE WHEN current_user <> session_user THEN 'role' END,
  CASE WHEN to_regclass('pg_temp.basket') IS NOT NULL THEN 'temporary table' END,
  (SELECT 'prepared statement' FROM pg_prepared_statements WHERE from_sql),
  (SELECT 'cursor' FROM pg_cursors WHERE is_holdable),
  (SELECT 'advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()),
  (SELECT 'channel' FROM pg_listening_channels())], NULL) AS found`;

async function lastRow(client: pg.Client, sql: string): Promise<pg.QueryResultRow> {
  return [await client.query(sql)].flat().at(-1)?.rows[0] ?? assert.fail("no row");
}

/** Runs `work` with two clients, which stay connected throughout. */
function withTwoClients(config: pg.ClientConfig, work: (first: pg.Client, second: pg.Client) => Promise<void>) {
  return withClient(config, (first) => withClient(config, (second) => work(first, second)));
}

/** A client that gets another's server connection finds none of its state. The role must be a superuser. */
export function assertNoSharedState(config: pg.ClientConfig): Promise<void> {
  return withTwoClients(config, async (first, second) => {
    await first.query("CREATE SEQUENCE IF NOT EXISTS tickets");
    let found: unknown;
    const sharesConnection = async () => {
      const { pid } = await lastRow(first, leaveState);
      const seen = await lastRow(second, findState);
      found = seen.found;
      return seen.pid === pid;
    };
    await waitFor("both clients to get the same server connection", sharesConnection);
    assert.deepEqual(found, []);
    await assert.rejects(second.query("SELECT lastval()"), /not yet defined in this session/);

    // Dropping these tables takes longer than the timeout, which therefore cancels the reset.
    const tables = Array.from({ length: 200 }, (_, at) => `CREATE TEMPORARY TABLE t${at} (t text PRIMARY KEY);`);
    await first.query(`${tables.join("")} ${leaveState}; SET statement_timeout = 1`);
    assert.deepEqual((await lastRow(second, findState)).found, []);
  });
}

/** Each client keeps the parameters that PgBouncer tracks, and, if `preparesByName`, its own prepared statements. */
export function assertTrackedState(config: pg.ClientConfig, preparesByName: boolean): Promise<void> {
  return withTwoClients({ ...config, application_name: "shop" }, async (first, second) => {
    const clients = [
      { client: first, zone: "Asia/Tokyo" },
      { client: second, zone: "Europe/Paris" },
    ];
    for (const { client, zone } of clients) await client.query(`SET TimeZone = '${zone}'`);
    for (const { client, zone } of [...clients, ...clients]) {
      const text = `SELECT '${zone}' AS own, current_setting('TimeZone') AS zone, current_setting($1) AS application`;
      const { rows } = await client.query({ text, values: ["application_name"], ...(preparesByName && { name: "q" }) });
      assert.deepEqual(rows, [{ own: zone, zone, application: "shop" }]);
    }
  });
}
