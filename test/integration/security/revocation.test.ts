// Revocations on a running cluster. test/unit/agent/adapters/revocation.test.ts covers secrets and certificates.

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";

const { scenario } = useCluster({ failoverTimeoutMs: 8000 });
const tokenOf = (file: string) => `the-token-in-file-${file}`;

scenario("a replaced token file ends its event streams, and a rollback does not bring it back", async (cluster) => {
  const { pgdata, httpPort } = cluster.node("a");
  const get = (path: string, file: string) =>
    fetch(`http://127.0.0.1:${httpPort}${path}`, { headers: { Authorization: `Bearer ${tokenOf(file)}` } });
  const statuses = () => Promise.all(["old", "new"].map(async (file) => (await get("/cluster", file)).status));
  const use = async (file: string, expected: string, ...more: string[]) => {
    await writeFile(join(pgdata, file), tokenOf(file), { mode: 0o600 });
    own(join(pgdata, file));
    const settings = [`pg_replica.http_token_file=${file}`, "pg_replica.http_protect_reads=on", ...more];
    const { code, err } = await pgReplica(cluster, "a", "config", "set", "--yes", "--node", "a", ...settings);
    assert.equal(code, 0, err);
    await waitFor(`the ${file} token`, async () => (await statuses()).join() === expected, 30_000);
  };
  await use("old", "200,401");
  const stream = await get("/events", "old");
  await use("new", "401,200", "work_mem=7MB");
  assert.match(await stream.text(), /event: state/);

  const { code, out, err } = await pgReplica(cluster, "a", "config", "rollback", "--yes");
  assert.equal(code, 0, err);
  assert.match(out, /- nodes\.a\.parameters\.work_mem: 7MB/);
  assert.match(err, /http_token_file is not rolled back/);
  assert.deepEqual(await statuses(), [401, 200]);
});

scenario("a revoked grant stops working in an open session, also for a prepared statement", async (cluster) => {
  const grant = "EXECUTE ON FUNCTION pg_replica.resume()";
  await ask(cluster, "a", `CREATE ROLE keeper IN ROLE pg_monitor; GRANT ${grant} TO keeper`);
  await withClient(serverConfig(cluster, cluster.node("a")), async (client) => {
    await client.query("SET SESSION AUTHORIZATION keeper; PREPARE change AS SELECT pg_replica.resume()");
    await client.query("EXECUTE change");
    await ask(cluster, "a", `REVOKE ${grant} FROM keeper`);
    await assert.rejects(client.query("EXECUTE change"), { code: "42501" });
  });
});

scenario("a removed node stops receiving WAL", async (cluster) => {
  const { code, err } = await pgReplica(cluster, "a", "remove", "c", "--yes");
  assert.equal(code, 0, err);
  const senders = () => ask(cluster, "a", "SELECT FROM pg_stat_replication");
  await waitFor("its stream to end", async () => (await senders()).length === 1, 30_000);
});
