// A node that another node's pg_hba.conf rejects is warned before a switchover would stop its replication.

import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { command, pgReplica, psql } from "../../support/commands.js";

const { scenario } = useCluster({ names: ["a", "b", "c"], startWith: 2 });

/** Puts a line before all others in pg_hba.conf; null takes it out again. */
async function setFirstLine(cluster: DemoCluster, name: string, line: string | null): Promise<void> {
  const { pgdata, port } = cluster.node(name);
  const local = `host=${cluster.socketDirectory} port=${port} user=${cluster.user} dbname=postgres`;
  const loadedAt = async () => (await psql(cluster, local, "SELECT pg_conf_load_time()")).out;
  const before = await loadedAt();
  const file = join(pgdata, "pg_hba.conf");
  const rest = (await readFile(file, "utf8")).replace(/^.* # test\n/, "");
  await writeFile(file, line === null ? rest : `${line} # test\n${rest}`);
  const reloaded = await pgReplica(cluster, "a", "reload", name);
  assert.equal(reloaded.code, 0, reloaded.err);
  const isLoaded = async () => !["", before].includes(await loadedAt());
  await waitFor(`${name} to load its pg_hba.conf`, isLoaded, 20_000);
}

scenario("join and explain name the nodes that reject this one, and the missing pg_hba.conf lines", async (cluster) => {
  const c = cluster.node("c");
  const join = () =>
    command(cluster, "join", ...cluster.nodeArguments(c), "--from", `127.0.0.1:${cluster.node("a").raftPort}`);
  const noReplication = "host replication all 127.0.0.1/32 reject";

  await setFirstLine(cluster, "a", "host all all 127.0.0.1/32 reject");
  await setFirstLine(cluster, "b", noReplication);
  const refused = await join();
  assert.equal(refused.code, 1, refused.err);
  assert.match(refused.err, /^error: pg_hba\.conf on a, b rejects this host$/m);
  assert.match(
    refused.err,
    /pg_hba\.conf of a, .*reload a":\n {2}host all "postgres" 127\.0\.0\.1\/32 scram-sha-256\nin/,
  );
  assert.match(refused.err, /pg_hba\.conf of b, .*reload b":\n {2}host replication "postgres" 127\.0\.0\.1\/32 scram/);

  await setFirstLine(cluster, "a", null);
  const warned = await join();
  assert.equal(warned.code, 0, warned.err);
  assert.match(warned.err, /warning: pg_hba\.conf on b rejects this host, so this node could stop replicating/);
  c.startHost();
  await cluster.waitForHealthy();

  const explained = await pgReplica(cluster, "c", "explain");
  assert.match(
    explained.out,
    /^b: \n {2}It rejects connections from c, .*\n.*pg_hba\.conf of b.*\n {4}host replication "postgres"/m,
  );
  await setFirstLine(cluster, "b", null);
  const well = await pgReplica(cluster, "c", "explain");
  assert.equal(well.code, 0, well.err);
  assert.doesNotMatch(well.out, /rejects connections/);
  const isForgotten = async () => {
    const { out } = await pgReplica(cluster, "c", "explain");
    return !out.includes("pg_hba.conf") || out;
  };
  await waitFor("b to withdraw its report of drift", isForgotten, 30_000);
});

scenario("explain reports why a node's agent is unreachable", async (cluster) => {
  await cluster.node("c").killHost();
  const wanted = /^c: It is unreachable .* its agent failed: connection refused at 127\.0\.0\.1:\d+$/m;
  const isTold = async () => {
    const { out } = await pgReplica(cluster, "a", "explain");
    return wanted.test(out) || out;
  };
  await waitFor("a to name the refused connection", isTold, 30_000);
});
