// What one client of a pooled address can leave behind for the next.
import assert from "node:assert/strict";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../harness/wait.js";

/** Runs `work` with two clients, which stay connected throughout. */
export function withTwoClients(config: pg.ClientConfig, work: (first: pg.Client, second: pg.Client) => Promise<void>) {
  return withClient(config, (first) => withClient(config, (second) => work(first, second)));
}

/** The first column of the last statement's first row. */
export async function queryValue(client: pg.Client, sql: string): Promise<unknown> {
  return Object.values([await client.query(sql)].flat().at(-1)?.rows[0] ?? assert.fail("no row"))[0];
}

/** A setting does not reach the client that next gets the same server connection, whether the server refuses or resets it. */
export function assertNoSharedState(config: pg.ClientConfig): Promise<void> {
  return withTwoClients(config, async (first, second) => {
    const sharesConnection = async () => {
      const pid = await queryValue(first, "SELECT pg_backend_pid()");
      await first.query("SET app.tenant = 'ann'").catch((error) => assert.equal(error.code, "0A000"));
      const { rows } = await second.query(
        "SELECT pg_backend_pid() AS pid, current_setting('app.tenant', true) AS tenant",
      );
      assert.notEqual(rows[0].tenant, "ann");
      return rows[0].pid === pid;
    };
    await waitFor("both clients to get the same server connection", sharesConnection);
  });
}
