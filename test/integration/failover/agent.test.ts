// Faults of the agent beside a healthy server. A killed agent is restarted in time; a frozen one loses the lease.
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { psql } from "../../support/commands.js";
import type { Load } from "../../support/load.js";

/** A killed agent costs nothing when the next one is up within the lease: also on a machine that is busy otherwise. */
const failoverTimeoutMs = 6000;
const shortLeaseMs = 2000;
const { scenario, underLoad } = useCluster({ failoverTimeoutMs });

/** Of the whole cluster, as an operator changes it. Resolves when the primary has been confirmed such a lease. */
async function setLease(cluster: DemoCluster, primary: string, leaseMs: number): Promise<void> {
  await reloadWithLease(cluster, primary, leaseMs);
  await waitForLease(cluster, primary, leaseMs);
}

async function reloadWithLease(cluster: DemoCluster, node: string, leaseMs: number): Promise<void> {
  await ask(cluster, node, `ALTER SYSTEM SET pg_replica.failover_timeout_ms = ${leaseMs}`);
  await ask(cluster, node, "SELECT pg_reload_conf()");
}

async function waitForLease(cluster: DemoCluster, primary: string, leaseMs: number): Promise<void> {
  await waitFor(
    `a lease of ${leaseMs} ms`,
    async () => {
      const [lease] = await ask<{ left: string }>(
        cluster,
        primary,
        "SELECT remaining_ms AS left FROM pg_replica.lease()",
      );
      const leftMs = Number(lease?.left);
      return (leftMs > leaseMs / 2 && leftMs <= leaseMs) || `${leftMs} ms are left`;
    },
    60_000,
  );
}

interface Replacement {
  readonly end?: () => unknown;
  readonly until?: "it answers" | "it knows a leader";
}

/** Ends it and waits until another one has taken its place. */
async function replaceAgent(node: DemoNode, how: Replacement = {}): Promise<void> {
  const { end = () => node.killAgent(), until = "it knows a leader" } = how;
  const old = node.agentPid();
  await end();
  await waitFor(
    `a new agent on ${node.name}`,
    async () => {
      const pid = node.agentPid();
      if (pid === null || pid === old) return "there is none";
      const { quorum } = await node.view();
      return quorum || until === "it answers" || "it has not heard of a leader yet";
    },
    30_000,
  );
}

/** Not one write failed: the sessions on the primary were neither refused anything nor broken. */
function expectNoFailedWrite(load: Load, primary: string): void {
  const { refused, indeterminate, breaks } = load.session(primary);
  assert.deepEqual({ refused, indeterminate, breaks }, { refused: [], indeterminate: [], breaks: 0 });
  assert.deepEqual(load.client.indeterminate, []);
  assert.deepEqual([...new Set(load.client.acknowledged.map(({ server }) => server))], [primary]);
}

underLoad("killing each agent in turn causes no failover and no failed write", async (cluster, load) => {
  const before = await standing(cluster);
  const others = cluster.nodes.filter(({ name }) => name !== before.primary);
  for (const node of [cluster.node(before.primary), ...others]) await replaceAgent(node);
  // The worker that has started the agent is started again, too, and its agent takes the place of the one before.
  const primary = cluster.node(before.primary);
  const worker = /^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${primary.agentPid()}/status`, "utf8"))?.[1];
  await replaceAgent(primary, { end: () => process.kill(Number(worker), "SIGTERM") });
  await outlastLeases(load, before.primary);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
  expectNoFailedWrite(load, before.primary);
});

scenario("a newly started agent does not consider a healthy primary lost", async (cluster) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  const agent = await findAgent({ socket: standby.socketPath });
  const at = new Date(Date.now() + 3_600_000).toISOString();
  for (let round = 0; round < 3; round++) {
    await replaceAgent(standby, { until: "it answers" });
    assert.match(String(await agent.call("schedule", { at })), /scheduled for/);
    await agent.call("unschedule");
  }
});

underLoad(
  "a standby with a frozen agent receives no WAL of a re-elected primary's new timeline",
  async (cluster, load) => {
    const status = await standing(cluster);
    const primary = cluster.node(status.primary);
    const [late, other] = cluster.nodes.filter((node) => node !== primary);
    assert(late !== undefined && other !== undefined);
    const slots = async () => {
      const sql = "SELECT slot_name AS name FROM pg_replication_slots WHERE active AND pg_is_in_recovery()";
      return (await ask<{ name: string }>(cluster, primary.name, sql)).map(({ name }) => name);
    };
    const segments = () => readdirSync(join(late.pgdata, "pg_wal")).filter((name) => /^[0-9A-F]{24}$/.test(name));
    const newestTimeline = () => Math.max(...segments().map((name) => Number.parseInt(name.slice(0, 8), 16)));
    const before = newestTimeline();
    await ask(cluster, primary.name, "SELECT pg_replica.pause()");
    // Without a majority nothing is decided before their receivers are back.
    for (const node of [late, other]) node.pauseAgent();
    try {
      primary.killPostmaster();
      await waitFor("both to stream from the restarted server", async () => (await slots()).length === 2, 60_000);
      const old = await slots();
      other.resumeAgent();
      await load.waitForNewPrimary(status);
      const left = await ask<{ name: string }>(
        cluster,
        primary.name,
        "SELECT slot_name AS name FROM pg_replication_slots",
      );
      assert.deepEqual(
        left.filter(({ name }) => old.includes(name)),
        [],
      );
      assert.equal(newestTimeline(), before);
    } finally {
      for (const node of [late, other]) node.resumeAgent();
    }
    await ask(cluster, primary.name, "SELECT pg_replica.resume()");
    await settle(load, "none");
    assert.doesNotMatch(readFileSync(late.logFile, "utf8"), /re-cloning from|rewinding from/);
  },
);

scenario("a lease change is applied although the agent missed the reload", async (cluster) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  const otherMs = 4000;
  standby.pauseAgent();
  try {
    await reloadWithLease(cluster, standby.name, otherMs);
  } finally {
    await replaceAgent(standby);
  }
  await waitForLease(cluster, primary, otherMs);
});

scenario("a lease change is applied although the reload arrived while the agent was starting", async (cluster) => {
  const { primary } = await standing(cluster);
  const standby = cluster.node(names(cluster).find((name) => name !== primary) ?? "");
  const old = standby.agentPid();
  standby.killAgent();
  await waitFor("a new agent process", () => ![null, old].includes(standby.agentPid()), 30_000);
  standby.pauseAgent();
  try {
    await reloadWithLease(cluster, standby.name, 9000);
  } finally {
    standby.resumeAgent();
  }
  await waitForLease(cluster, primary, 9000);
});

underLoad(
  "F16: a primary with a frozen agent fences itself, is replaced, and rejoins when the agent resumes",
  async (cluster, load) => {
    const before = await standing(cluster);
    await setLease(cluster, before.primary, shortLeaseMs);
    const old = cluster.node(before.primary);
    const pid = old.agentPid();
    old.pauseAgent();
    try {
      const pausedMs = performance.now();
      // The old server is alive and its sessions go on asking: it is the fence that stops them.
      await load.waitForRefusal(old.name, pausedMs);
      const [lease] = await ask<{ fenced: boolean; remaining_ms: string; token: string }>(
        cluster,
        old.name,
        "SELECT fenced, remaining_ms, token FROM pg_replica.lease()",
      );
      assert.deepEqual(lease, { fenced: true, remaining_ms: "0", token: before.token });
      await assert.rejects(ask(cluster, old.name, `INSERT INTO ${load.table} (id) VALUES (-1)`), { code: "25006" });
      const { refused, acknowledged } = load.session(old.name);
      const firstRefusedMs = refused[0]?.sentMs ?? 0;
      assert(!acknowledged.some(({ sentMs }) => sentMs > firstRefusedMs), "once fenced, it acknowledges nothing");
      await load.waitForNewPrimary(before);
      const others = names(cluster).filter((name) => name !== old.name);
      const after = await standing(cluster, others);
      expectOnePromotion(before, after);
      // libpq leaves it as well, wherever it stands in the list.
      const asked = await psql(cluster, cluster.connectionString(), "SELECT current_setting('port')");
      assert.equal(asked.out, String(cluster.node(after.primary).port), asked.err);
      // Frozen for three lease times in all.
      await waitFor(
        "three lease times to pass",
        () => performance.now() - pausedMs >= 3 * shortLeaseMs,
        4 * shortLeaseMs,
      );
      assert.equal(old.agentPid(), pid);
      assert.equal(
        (await ask<{ fenced: boolean }>(cluster, old.name, "SELECT fenced FROM pg_replica.lease()"))[0]?.fenced,
        true,
      );
    } finally {
      old.resumeAgent();
    }
    await settle(load, "unreplicated");
    expectOnePromotion(before, await standing(cluster));
  },
);

// Last: until the next failover everybody counts with the longest lease that there was.
underLoad("F31: killing the agent of a Raft leader that is a standby causes no failed write", async (cluster, load) => {
  const before = await standing(cluster);
  const primary = cluster.node(before.primary);
  // Two agents, one after the other, start within the same lease here.
  await setLease(cluster, before.primary, 2 * failoverTimeoutMs);
  // A standby's agent leads only while the primary's is away: that one is kept away until it does.
  const leader = await waitFor(
    "a standby's agent to be the Raft leader",
    async () => {
      if (primary.agentPid() !== null) primary.killAgent();
      for (const node of cluster.nodes) {
        if (node === primary) continue;
        const { leader: name, self } = await node.view();
        if (name === node.name) return node;
        if (self.raftRole === "leader") return `${node.name} leads but does not say so`;
      }
      return "none of them leads";
    },
    30_000,
  );
  await replaceAgent(leader);
  // Renewed in time, or writes would have been refused by now.
  await setLease(cluster, before.primary, failoverTimeoutMs);
  await outlastLeases(load, before.primary);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
  expectNoFailedWrite(load, before.primary);
});

/** Until the primary's session has written for longer than a lease can last without a renewal. */
async function outlastLeases(load: Load, primary: string): Promise<void> {
  const sinceMs = performance.now();
  await load.waitForSession(primary, sinceMs + 1.25 * failoverTimeoutMs);
}
