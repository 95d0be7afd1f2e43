// The cluster configuration with Debian's file layout, a new node, a re-clone and a witness.

import assert from "node:assert/strict";
import { appendFile, mkdir, readFile, rename, rm, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { own, pgConfig } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";

const { scenario, cluster: running } = useCluster({ names: ["a", "b"], startWith: 1, failoverTimeoutMs: 6000 });
const deadlineMs = 90_000;
const show = async (node: string, name: string) => (await ask(running(), node, `SHOW ${name}`))[0]?.[name];
const etc = (file = "") => join(running().directory, "etc", file);

async function run(...args: string[]): Promise<string> {
  const { code, out, err } = await pgReplica(running(), "a", ...args, "--yes");
  assert.equal(code, 0, err);
  return out;
}

scenario("edit commits what the editor saved, and oversized input is refused", async (cluster) => {
  const editor = { address: "", environment: { VISUAL: "sed -i 's/# //'" } };
  await cluster.run(["config", "edit", "--yes", "--socket", cluster.node("a").socketPath], editor);
  assert.equal(await show("a", "work_mem"), "64MB");
  assert.match((await pgReplica(cluster, "a", "config", "history")).out, /changed work_mem, pg_hba/);
  const patch = (count: number) =>
    ask(
      cluster,
      "a",
      `SELECT pg_replica.config_patch(jsonb_build_object('postgresql', jsonb_build_object('parameters',
      jsonb_object_agg('a.p' || i, repeat('x', 8000))))) FROM generate_series(1, ${count}) i`,
    );
  await assert.rejects(patch(17), /128 kB/);
  await assert.rejects(patch(700), /262144 bytes/);
  // The remaining scenarios run with a document near the limit.
  await patch(16);
});

scenario("a new node starts with its own overrides, not with its source's", async (cluster) => {
  await run("config", "set", "nodes.a.parameters.work_mem=9MB", "nodes.b.parameters.shared_buffers=24MB");
  await cluster.join("b", "a");
  await cluster.waitForHealthy();
  assert.deepEqual([await show("b", "shared_buffers"), await show("b", "work_mem")], ["24MB", "64MB"]);
});

scenario("a witness accepts changes, including a change of the synchronous mode", async (cluster) => {
  const port = await freePort();
  const peers = `a=127.0.0.1:${cluster.node("a").raftPort},w=127.0.0.1:${port}`;
  const secret = ["--secret-file", cluster.secretFile];
  cluster.spawn([
    ...["witness", "--state-dir", join(cluster.directory, "w"), "--node-id", "w", "--raft-port", String(port)],
    ...["--peers", peers, "--listen-addresses", "127.0.0.1", "--http-port", "0", ...secret],
  ]);
  const view = () => cluster.node("a").view();
  await waitFor("the witness to vote", async () => (await view()).members[2]?.raftRole === "voter", deadlineMs);
  for (const mode of ["quorum", "async"]) {
    const { out, err } = await command(
      cluster,
      "config",
      "set",
      `pg_replica.synchronous=${mode}`,
      "--yes",
      "--host",
      `127.0.0.1:${port}`,
      ...secret,
    );
    assert.match(out, /applied on a, b$/, err);
    await waitFor(mode, async () => (await view()).synchronous === mode, deadlineMs);
  }
});

scenario("a re-clone keeps the node's own files", async () => {
  await run("reinit", "b", "--wait");
  assert.deepEqual([await show("b", "shared_buffers"), await show("b", "work_mem")], ["24MB", "64MB"]);
});

scenario(
  "a node with configuration files outside its data directory falls back after a failed start, and recovers",
  async (cluster) => {
    const node = cluster.node("b");
    await node.stopService();
    await mkdir(etc());
    own(etc());
    const files = [
      "postgresql.conf",
      "pg_hba.conf",
      "pg_ident.conf",
      "pg_replica.conf",
      "pg_replica.cluster.conf",
      "pgsql_tmp.pg_replica.state",
    ];
    for (const file of files) await rename(join(node.pgdata, file), etc(file));
    await appendFile(
      etc("postgresql.conf"),
      `hba_file = '${etc("pg_hba.conf")}'\nident_file = '${etc("pg_ident.conf")}'\n`,
    );
    // The supervisor takes the location from the last command line.
    await writeFile(join(node.pgdata, "postmaster.opts"), `postgres "--config-file=${etc("postgresql.conf")}"\n`);
    node.startHost();
    const streams = async () => (await node.view()).self.state === "streaming";
    await waitFor("b to stream", streams, deadlineMs);
    await run("config", "allow", "203.0.113.7", "--no-ssl");
    assert.match(await readFile(etc("pg_hba.conf"), "utf8"), /203.0.113.7\/32/);

    await writeFile(etc("extra.so"), "not a library");
    await run("config", "set", "--node", "b", `shared_preload_libraries=${etc("extra.so")}`);
    await pgReplica(cluster, "a", "restart", "b", "--yes");
    assert.match((await pgReplica(cluster, "a", "doctor")).out, /node b \(fallback/);
    assert.deepEqual(
      [await show("b", "shared_preload_libraries"), await show("b", "shared_buffers")],
      ["pg_replica", "24MB"],
    );
    await rm(etc("extra.so"));
    await symlink(join(pgConfig("--pkglibdir"), "plpgsql.so"), etc("extra.so"));
    await run("restart", "b");
    assert.match(await show("b", "shared_preload_libraries"), /extra.so, pg_replica/);
  },
);
