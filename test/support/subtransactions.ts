// A checkpoint during a transaction with more than 64 subtransactions, after which a standby rejects connections.

import type pg from "pg";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { ask } from "./checks.js";

/** A checkpoint on each of `nodes`, the primary first, while such a transaction is open in `client`. */
export async function checkpointWithSubtransactions(
  cluster: DemoCluster,
  client: pg.Client,
  nodes: readonly string[],
): Promise<void> {
  await client.query("CREATE TABLE IF NOT EXISTS many (id int)");
  await client.query("BEGIN");
  await client.query(`DO $$ BEGIN
    FOR i IN 1..100 LOOP
      BEGIN INSERT INTO many VALUES (i); EXCEPTION WHEN others THEN NULL; END;
    END LOOP;
  END $$`);
  const [primary = "", ...standbys] = nodes;
  await ask(cluster, primary, "CHECKPOINT");
  const [end] = await ask<{ lsn: string }>(cluster, primary, "SELECT pg_current_wal_lsn() AS lsn");
  for (const name of standbys) {
    await waitFor(
      `${name} to have replayed the checkpoint`,
      async () => {
        const text = `SELECT pg_last_wal_replay_lsn() >= '${end?.lsn}'::pg_lsn AS done`;
        return (await ask<{ done: boolean }>(cluster, name, text))[0]?.done === true || "it has not";
      },
      30_000,
    );
    await ask(cluster, name, "CHECKPOINT");
  }
}
