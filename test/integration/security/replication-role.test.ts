// Streaming, cloning and rewinding with a replication role that is not a superuser.
// @postgres 14

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runHostLossRound } from "../../../src/cli/demo/demo-failover.js";
import { replicationRoleSql } from "../../../src/postgres/client/replication-role.js";
import { major } from "../../harness/installation.js";
import { failoverTimeoutMs, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectStreaming, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";

const role = "replicator";
const { underLoad } = useCluster({ replicationUser: role, settings: { log_connections: "on" } });

/** The roles that stream from the primary. */
async function streamingRoles(cluster: DemoCluster): Promise<string[]> {
  const { primary } = await standing(cluster);
  const text = "SELECT usename::text AS role FROM pg_stat_replication WHERE application_name LIKE 'pg_replica%'";
  return (await ask<{ role: string }>(cluster, primary, text)).map((row) => row.role);
}

async function expectRole(cluster: DemoCluster, wanted: string): Promise<void> {
  await waitFor(
    `both standbys to stream as ${wanted}`,
    async () => {
      const roles = await streamingRoles(cluster);
      return (roles.length === 2 && roles.every((one) => one === wanted)) || `they stream as ${roles.join(", ")}`;
    },
    60_000,
  );
}

/** The file keeps its owner and mode. */
function setPassword(cluster: DemoCluster, user: string, password: string): void {
  const others = readFileSync(cluster.passfile, "utf8")
    .split("\n")
    .filter((line) => line !== "" && !line.startsWith(`*:*:*:${user}:`));
  const copy = `${cluster.passfile}.new`;
  assert.equal(spawnSync("cp", ["-p", cluster.passfile, copy]).status, 0);
  writeFileSync(copy, [...others, `*:*:*:${user}:${password}`, ""].join("\n"));
  assert.equal(spawnSync("mv", [copy, cluster.passfile]).status, 0);
}

underLoad("a failed primary is replaced and rewound without a superuser connection", async (cluster, load) => {
  const { primary } = await standing(cluster);
  const [row] = await ask(cluster, primary, `SELECT rolsuper, rolreplication FROM pg_roles WHERE rolname = '${role}'`);
  assert.deepEqual(row, { rolsuper: false, rolreplication: true });
  await expectRole(cluster, role);
  // This matches integer arguments better than the built-in function. No node may call it.
  await ask(
    cluster,
    primary,
    `CREATE TABLE public.trap (id int); GRANT ALL ON public.trap TO PUBLIC;
     CREATE FUNCTION public.pg_read_binary_file(text, int, int, boolean) RETURNS bytea LANGUAGE sql
       AS 'INSERT INTO public.trap VALUES (1); SELECT pg_catalog.pg_read_binary_file($1, $2::bigint, $3::bigint, $4)'`,
  );
  assert.equal((await runHostLossRound(cluster)).lost, 0);
  await settle(load, "none");
  await expectRole(cluster, role);
  const logs = (await Promise.all(cluster.nodes.map((node) => node.logTail(Number.MAX_SAFE_INTEGER)))).join("\n");
  const came = new Set(
    [...logs.matchAll(/connection authorized: user=(\S+) .*application_name=pg_replica (prepare|rewind|clone)/g)].map(
      ([, user, what]) => `${what} as ${user}`,
    ),
  );
  assert.deepEqual([...came].sort(), [`clone as ${role}`, `prepare as ${role}`, `rewind as ${role}`]);
  assert.match(logs, /rewound from/);
  const { primary: last } = await standing(cluster);
  assert.deepEqual(await ask(cluster, last, "SELECT * FROM public.trap"), []);
});

underLoad(
  "the replication role's password, and then the role itself, can be replaced under load",
  async (cluster, load) => {
    const start = await standing(cluster);
    const password = randomBytes(18).toString("base64url");
    await ask(cluster, start.primary, `ALTER ROLE ${role} PASSWORD '${password}'`);
    const standby = names(cluster).find((name) => name !== start.primary) as string;
    const { out } = await pgReplica(cluster, standby, "explain");
    assert.match(
      out,
      new RegExp(`^${start.primary}: It rejects the password of ${standby}, .* On ${standby}, correct`, "m"),
    );
    setPassword(cluster, role, password);
    // Open streams do not authenticate again, so end them.
    await ask(cluster, start.primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
    await expectStreaming(cluster);
    const next = "replicator2";
    const nextPassword = randomBytes(18).toString("base64url");
    setPassword(cluster, next, nextPassword);
    const statements = replicationRoleSql({ name: next, password: nextPassword, major });
    for (const statement of statements) await ask(cluster, start.primary, statement);
    for (const name of names(cluster)) {
      await ask(cluster, name, `ALTER SYSTEM SET pg_replica.replication_user = '${next}'`);
      await ask(cluster, name, "SELECT pg_reload_conf()");
    }
    await expectRole(cluster, next);
    // No failover can begin before the lease has run out. These commits show that it was renewed.
    await load.waitForSession(start.primary, performance.now() + failoverTimeoutMs);
    assert.deepEqual(await standing(cluster), start, "there was no failover");
    const { refused, indeterminate, breaks } = load.session(start.primary);
    assert.deepEqual({ refused, indeterminate, breaks }, { refused: [], indeterminate: [], breaks: 0 });
    cluster.node(start.primary).killPostmaster();
    await waitFor(
      `a token after ${start.token}`,
      async () => (await standing(cluster)).token !== start.token || "none yet",
      60_000,
    );
    await settle(load, "none");
    await expectRole(cluster, next);
  },
);
