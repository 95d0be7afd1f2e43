// Reloads, restarts in place, scheduled restarts and stops for maintenance. Node a is the primary until the last three tests.
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import picocolors from "picocolors";
import { findAgent, readInformedView } from "../../../src/cli/client/agent-client.js";
import { showCluster } from "../../../src/cli/cluster-output.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { diagnose } from "../../../src/control/diagnosis/diagnosis.js";
import type { OperationBody } from "../../../src/http/operation-body.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { configureHttpToken } from "../../support/http-token.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { fillUnlogged, unloggedRows } from "../../support/unlogged.js";

const { scenario, underLoad } = useCluster({ failoverTimeoutMs: 3000, settings: { max_prepared_transactions: "5" } });
const deadlineMs = 60_000;

/** Runs a command that must succeed, and returns everything it printed. */
async function succeed(cluster: DemoCluster, ...args: string[]): Promise<string> {
  const { code, out, err } = await pgReplica(cluster, "a", ...args);
  assert.equal(code, 0, err);
  return `${out}\n${err}`;
}

async function newestOperation(cluster: DemoCluster, node = "a"): Promise<OperationBody | undefined> {
  const { code, out, err } = await pgReplica(cluster, node, "operation", "list", "--format", "json");
  assert.equal(code, 0, err);
  return (JSON.parse(out) as OperationBody[]).at(-1);
}

scenario("reload fails with the line that PostgreSQL rejects", async (cluster) => {
  for (const [file, line] of [
    ["pg_hba.conf", "host app app 127.0.0.1/32 scram-sha256"],
    ["pg_ident.conf", "incomplete mapping"],
    ["postgresql.conf", "work_mem = plenty"],
  ] as const) {
    const path = join(cluster.node("b").pgdata, file);
    const original = readFileSync(path, "utf8");
    writeFileSync(path, `${original}${line}\n`);
    const { code, out, err } = await pgReplica(cluster, "a", "reload", "b");
    writeFileSync(path, original);
    assert.equal(code, 2, out);
    assert.match(err, new RegExp(`rejected .*${file}" line ${original.split("\n").length}`));
  }
});

underLoad(
  "one rolling restart right after a reload lowers all five limits and keeps unlogged rows",
  async (cluster, load) => {
    await fillUnlogged(cluster, "a");
    assert.match(
      await succeed(cluster, "switchover", "--dry-run"),
      /unlogged tables and sequences on node "a" hold \d+ kB.*: \w+\.public\.scratch$/m,
    );
    await ask(cluster, "a", "ALTER SYSTEM SET max_wal_senders = 2");
    assert.match((await pgReplica(cluster, "a", "restart", "--rolling", "--yes")).err, /this cluster needs 4/);
    const before = await standing(cluster);
    const limits = {
      max_connections: 40,
      max_worker_processes: 6,
      max_wal_senders: 6,
      max_prepared_transactions: 1,
      max_locks_per_transaction: 32,
    };
    for (const node of names(cluster)) {
      for (const [name, value] of Object.entries(limits))
        await ask(cluster, node, `ALTER SYSTEM SET ${name} = ${value}`);
    }
    assert.match(
      await succeed(cluster, "reload"),
      /node "c" reloaded its configuration; restart required for max_conn/,
    );
    assert.match(
      await succeed(cluster, "restart", "--rolling", "--pending", "--yes"),
      /^a was restarted\nb was restarted\nc was/,
    );
    const columns = Object.keys(limits).map((name) => `current_setting('${name}')::int AS ${name}`);
    for (const node of names(cluster)) assert.deepEqual(await ask(cluster, node, `SELECT ${columns.join()}`), [limits]);
    assert.equal(await unloggedRows(cluster, "a"), 1000);
    assert.equal((await standing(cluster)).timeline, before.timeline);
    assert.match(await succeed(cluster, "restart", "--rolling", "--pending", "--yes"), /no restart is pending/);
    await settle(load, "none");
  },
);

scenario("a restart is scheduled, shown, canceled and carried out", async (cluster) => {
  const node = cluster.node("b");
  const headers = { authorization: `Bearer ${await configureHttpToken(cluster, "b")}` };
  const url = `http://127.0.0.1:${node.httpPort}`;
  const send = async (method: string, body: object = {}) =>
    (await fetch(`${url}/restart`, { method, headers, body: JSON.stringify(body) })).status;
  const schedule = "2090-01-31T03:00+01:00";
  await succeed(cluster, "restart", "b", "--scheduled", schedule, "--pending", "--yes");
  assert.match(await succeed(cluster, "list"), /Restart of b scheduled at: 2090-01-31.02:00/);
  assert.match(await (await fetch(`${url}/patroni`)).text(), /"scheduled_restart":\s*{\s*"schedule":\s*"2090/);
  assert.equal(await send("POST", { schedule }), 409);
  await succeed(cluster, "flush", "restart", "b", "--yes");
  assert.equal(await send("POST", { schedule: "2020-01-01T00:00Z" }), 422);
  assert.equal(await send("POST", { restart_pending: true, timeout: 30 }), 503);
  assert.deepEqual([await send("POST", { schedule }), await send("DELETE"), await send("DELETE")], [202, 200, 404]);
  const pid = node.postmasterPid();
  assert.equal(await send("POST", { schedule: new Date(Date.now() + 3000).toISOString(), role: "replica" }), 202);
  await waitFor("b to restart", () => ![pid, null].includes(node.postmasterPid()), deadlineMs);
  assert.match(readFileSync(node.logFile, "utf8"), /supervise: restarting the server at once/);
});

scenario("the primary writes and restarts while both standbys are stopped for maintenance", async (cluster) => {
  const expectVoters = (wanted: string) =>
    waitFor(
      `the voters to be ${wanted}`,
      async () => {
        const { members } = await cluster.node("a").view();
        const voters = members.filter(({ raftRole }) => raftRole !== "learner").map(({ name }) => name);
        return voters.sort().join() === wanted || voters.join();
      },
      deadlineMs,
    );
  // Only in asynchronous mode does a stopped node give up its vote.
  await succeed(cluster, "config", "set", "pg_replica.synchronous=async", "--yes");
  await succeed(cluster, "maintenance", "on", "b", "--yes");
  await cluster.node("b").stopService();
  await expectVoters("a,c");
  assert.match(await succeed(cluster, "maintenance", "on", "c", "--yes"), /a becomes the only voter/);
  await cluster.node("c").stopService();
  await expectVoters("a");
  await cluster.node("a").stopService();
  cluster.node("a").startHost();
  await cluster.waitForPrimary(["a"]);
  await ask(cluster, "a", "INSERT INTO scratch VALUES (0)");
  assert.equal(await unloggedRows(cluster, "a"), 1001);
  for (const name of ["b", "c"]) cluster.node(name).startHost();
  await expectVoters("a,b,c");
  // The later rolling restarts are to switch over.
  await ask(cluster, "a", "TRUNCATE scratch");
});

scenario("a rolling restart finishes after its CLI is killed, and restarts each server once", async (cluster) => {
  for (const name of ["b", "c"]) await succeed(cluster, "maintenance", "off", name, "--yes");
  await cluster.waitForHealthy(deadlineMs);
  const before = await standing(cluster);
  const logs = await Promise.all(names(cluster).map((name) => watchLog(cluster, name)));
  const cli = cluster.spawn(["restart", "--rolling", "--yes", "--socket", cluster.node("a").socketPath], "pipe");
  let notes = "";
  cli.stderr?.on("data", (data: Buffer) => {
    notes += data.toString();
  });
  await waitFor("the operation to start", () => /operation \d+ has started/.test(notes) || notes, deadlineMs);
  cli.kill("SIGKILL");
  assert.deepEqual(await once(cli, "close"), [null, "SIGKILL"]);
  assert.equal((await cluster.node("a").view()).operations?.at(-1)?.status, "running");

  const { code, out, err } = await pgReplica(cluster, "c", "operation", "show", "--wait", "--format", "json");
  assert.equal(code, 0, err);
  const shown = JSON.parse(out) as OperationBody;
  assert.deepEqual(
    shown.steps.map(({ status, messages }) => `${status}: ${messages.at(-1)}`),
    ["b", "c", "a"].map((name) => `succeeded: ${name} was restarted`),
  );
  await cluster.waitForHealthy(deadlineMs);
  expectOnePromotion(before, await standing(cluster));
  for (const log of logs) assert.equal((await log()).match(/received fast shutdown request/g)?.length, 1);
  assert.deepEqual(await newestOperation(cluster, "c"), shown);
  const response = await fetch(`http://127.0.0.1:${cluster.node("c").httpPort}/operations`);
  assert.deepEqual(((await response.json()) as OperationBody[]).at(-1), {
    ...shown,
    requested_by: shown.requested_by.replace(/^\S+/, "an operator"),
    steps: shown.steps.map((step) => ({ ...step, messages: [] })),
  });
});

scenario("a rolling restart keeps other changes out until it is canceled, which ends its drain", async (cluster) => {
  const before = await standing(cluster);
  const session = new pg.Client(serverConfig(cluster, cluster.node(before.primary)));
  await session.connect();
  session.on("error", () => undefined);
  try {
    await session.query("BEGIN");
    const restart = pgReplica(cluster, before.primary, "restart", "--rolling", "--drain-timeout", "600", "--yes");
    const isDraining = async () => /transactions/.test((await cluster.node(before.primary).view()).switchover ?? "");
    await waitFor("the switchover to drain", isDraining, 2 * deadlineMs);
    for (const args of [["switchover"], ["restart", "a"], ["reinit", "a"], ["remove", "a"]]) {
      const { code, err } = await pgReplica(cluster, before.primary, ...args, "--yes");
      assert.equal(code, 1, err);
      assert.match(err, /operation \d+ \(rolling restart\) is at step 3 of 3/);
    }
    assert.match(await succeed(cluster, "operation", "cancel", "--yes"), /was canceled at step 3 of 3 .* on node a/);
    const { code, err } = await restart;
    assert.equal(code, 1, err);
    assert.match(err, /error: operation \d+ .* was canceled/);
    await session.query("COMMIT");
    await ask(cluster, before.primary, "INSERT INTO scratch VALUES (1); TRUNCATE scratch");
    assert.deepEqual((await standing(cluster)).token, before.token);
  } finally {
    await session.end();
  }
});

scenario("restarts, switchovers and a reinit are shown as planned work, and not as failures", async (cluster) => {
  await succeed(cluster, "config", "set", "pg_replica.synchronous=quorum", "--yes");
  await waitForQuorumSet(cluster, 1, 2);
  const [planned, failures] = [new Set<string>(), new Set<string>()];
  const look = async (name: string) => {
    const view = await findAgent({ socket: cluster.node(name).socketPath })
      .then(readInformedView)
      .catch(() => null);
    // A node that is away itself may not know why, and one without a Raft leader does not know the cluster's state.
    if (!view?.quorum || view.self.role === "stopped") return;
    for (const text of [view.planned, ...view.members.map((member) => member.planned)]) planned.add(text ?? "");
    for (const { level, node, problem, fix } of diagnose(view))
      if (level === "error" || fix.includes("reinit")) failures.add(`${name} on ${node}: ${problem}`);
    const list = showCluster(view, { format: "pretty", colors: picocolors.createColors(false) });
    if (/failover is in progress/.test(list)) failures.add(list);
  };
  for (const args of [
    ["restart", "--rolling"],
    ["switchover"],
    ["restart", "STANDBY"],
    ["reinit", "STANDBY", "--wait"],
  ]) {
    await cluster.waitForHealthy(deadlineMs);
    const { primary } = await standing(cluster);
    const standby = names(cluster).find((name) => name !== primary) ?? "";
    let isDone = false;
    const work = succeed(cluster, ...args.map((arg) => arg.replace("STANDBY", standby)), "--yes")
      .then(() => cluster.waitForHealthy(deadlineMs))
      .finally(() => {
        isDone = true;
      });
    const hasEnded = () => Promise.all(names(cluster).map(look)).then(() => isDone);
    await Promise.all([work, waitFor(`${args.join(" ")} to end`, hasEnded, 2 * deadlineMs)]);
  }
  assert.deepEqual([...failures], []);
  for (const text of ["is restarting", "is being re-cloned on request"]) assert(planned.has(text), [...planned].join());
});
