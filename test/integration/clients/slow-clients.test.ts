// Work that is slow on a healthy primary has the same result on every generated route as on a plain connection.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { javaWriter, scramIterations } from "../../clients/jdbc.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { startHaproxy } from "../../support/haproxy.js";

const { scenario } = useCluster({ names: ["a"], failoverTimeoutMs: 5000, scramIterations });

/** Longer than the lease, which limits nothing here. The transfers are larger than the sockets' buffers. */
const slow = 9;
const client = 'psql -XAtq -v ON_ERROR_STOP=1 -d "$1"';
const rows = "SELECT repeat('x', 1000) FROM generate_series(1, 30000)";
const workloads: Record<string, readonly [script: string, output: string]> = {
  "long query": [`${client} -c "SELECT 1 FROM pg_sleep(${slow})"`, "1"],
  "idle session": [`${client} -c "SELECT 1" -c "\\! sleep ${slow}" -c "SELECT 2"`, "1\n2"],
  "idle transaction": [`${client} -c "BEGIN" -c "\\! sleep ${slow}" -c "SELECT 1" -c "COMMIT"`, "1"],
  "slow reader": [`${client} -c "COPY (${rows}) TO STDOUT" | { read -r; sleep ${slow}; wc -l; }`, "29999"],
  "slow writer": [`{ echo 1; sleep ${slow}; echo 2; } | ${client} -c "COPY sink FROM STDIN" -c "SELECT 1"`, "1"],
  "server that stops reading": [
    `head -c 30000000 /dev/zero | tr '\\0' x | fold -w 10000 | ${client} -c "COPY stalling FROM STDIN" -c "SELECT 1"`,
    "1",
  ],
};

scenario("slow work succeeds through the URIs, HAProxy and PgBouncer", async (cluster) => {
  const { user, password } = cluster;
  const env = { ...process.env, PATH: `${cluster.bindir}:${process.env.PATH}`, PGPASSWORD: password };
  const run = (script: string, url: string) =>
    promisify(execFile)("bash", ["-o", "pipefail", "-c", script, "-", url], { env }).then(
      ({ stdout }) => stdout.trim(),
      (error: Error) => error.message,
    );
  for (const sql of [
    `CREATE UNLOGGED TABLE sink (line text);
     CREATE UNLOGGED TABLE stalling (line text);
     CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(${slow}); RETURN NULL; END';
     CREATE TRIGGER stall BEFORE INSERT ON stalling EXECUTE FUNCTION stall()`,
    "CREATE DATABASE slow_login",
  ])
    await ask(cluster, "a", sql);
  const printed = async (...args: string[]) => (await pgReplica(cluster, "a", ...args)).out;
  const [write, read] = await freePorts(2);
  const config = await printed("haproxy", "--bind", "127.0.0.1", "--port", `${write}`, "--replica-port", `${read}`);
  const proxy = await startHaproxy(join(cluster.directory, "haproxy.cfg"), config);
  const pooler = await TestPooler.start(cluster).catch(async (error: unknown) => {
    await proxy.stop();
    throw error;
  });
  try {
    const at = (port: unknown) => `postgresql://${user}@127.0.0.1:${port}/postgres`;
    const routes = {
      plain: at(cluster.node("a").port),
      uri: await printed("uri", "-U", user),
      haproxy: at(write),
      pgbouncer: at(pooler.port),
    };
    const jdbc = await printed("uri", "-U", user, "--driver", "jdbc");
    // Unlike post_auth_delay in a file, a lock delays only the logins to this database.
    const lock = `${client} -c "BEGIN; ALTER DATABASE slow_login RENAME TO locked" -c "SELECT pg_sleep(${slow})"`;
    const locking = run(lock, routes.plain);
    const locks = "SELECT FROM pg_locks WHERE classid = 'pg_database'::regclass AND mode = 'AccessExclusiveLock'";
    await waitFor("the lock", async () => (await ask(cluster, "a", locks)).length > 0, 30_000);
    const checks = Object.entries(routes).flatMap(([route, url]) => [
      ...Object.entries(workloads).map(([name, [script, output]]) => ({
        name: `${route}: ${name}`,
        script,
        url,
        output,
      })),
      {
        name: `${route}: slow login`,
        script: `${client} -c "SELECT 1"`,
        url: url.replace(/\/postgres(?=\?|$)/, "/slow_login"),
        output: "1",
      },
    ]);
    const java = javaWriter().join(" ");
    const script = `exec 3< <(exec ${java} "$1" "SELECT 1 FROM pg_sleep(${slow})" 2>&1); head -1 <&3; kill $!`;
    checks.push({ name: "jdbc: long query", script, url: jdbc, output: "1" });
    const results = await Promise.all(checks.map(async ({ name, script, url }) => [name, await run(script, url)]));
    await locking;
    assert.deepEqual(Object.fromEntries(results), Object.fromEntries(checks.map(({ name, output }) => [name, output])));
  } finally {
    await pooler.stop();
    await proxy.stop();
  }
});
