/** Holds back the WAL of a bulk load twice. The first time it is streamed, and the second time the primary crashes. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { createDemoCluster, type DemoCluster, type DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { replicationUser, SecureCluster } from "../../test/harness/secure-cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { signal } from "../../test/signal.js";
import { ask } from "../../test/support/checks.js";
import { killSenders, type Scene, stopStreaming } from "../../test/support/crash.js";
import { inDirectory, note, runBenchmark, unlessStopped, wholeNumber } from "../lib/run.js";
import { round } from "../lib/statistics.js";

const targets = { ratio: 2, agentMb: 100 };
const deadlineMs = 600_000;
const pollMs = 100;
/** About 10 MB of WAL. */
const rowsPerCommit = 10_000;

async function loadUnsent(cluster: DemoCluster, megabytes: number): Promise<Scene & { rows: number }> {
  const scene = await stopStreaming(cluster);
  const { old, table } = scene;
  await ask(cluster, old.name, `ALTER TABLE ${table} ADD pad text DEFAULT repeat('x', 1000)`);
  const commits = Math.ceil(megabytes / 10);
  for (let done = 0; done < commits; done++)
    await ask(cluster, old.name, `INSERT INTO ${table} SELECT generate_series(1, ${rowsPerCommit})`);
  return { ...scene, rows: commits * rowsPerCommit };
}

async function streamingMs(cluster: DemoCluster, { old, senders }: Scene): Promise<number> {
  const [end] = await ask<{ lsn: string }>(cluster, old.name, "SELECT pg_current_wal_flush_lsn() AS lsn");
  const level = `SELECT pid FROM pg_stat_replication WHERE replay_lsn >= '${end?.lsn}'`;
  const startMs = performance.now();
  for (const pid of senders) signal(pid, "SIGCONT");
  await waitFor("a standby's replay", async () => (await ask(cluster, old.name, level)).length > 0, deadlineMs, pollMs);
  return performance.now() - startMs;
}

function agentOf(node: DemoNode): { peakMb(): number } {
  const path = `/proc/${node.agentPid()}/status`;
  return { peakMb: () => Number(/VmHWM:\s*(\d+)/.exec(readFileSync(path, "utf8"))?.[1]) / 1024 };
}

async function measure(cluster: DemoCluster, megabytes: number): Promise<number> {
  await cluster.start();
  const streamedMs = await streamingMs(cluster, await loadUnsent(cluster, megabytes));
  note(`streamed and replayed in ${Math.round(streamedMs)} ms`);
  const scene = await loadUnsent(cluster, megabytes);
  const agents = cluster.nodes.map(agentOf);
  const manager = scene.old.supervisorPid;
  if (manager === null) throw new Error("the primary has no service manager");
  // This stands for a long crash recovery.
  signal(manager, "SIGSTOP");
  try {
    const startMs = performance.now();
    scene.old.killPostmaster();
    killSenders(scene);
    const { name } = await cluster.waitForPrimary(scene.standbys, deadlineMs);
    const failoverMs = performance.now() - startMs;
    const agentsMb = agents.map((agent) => round(agent.peakMb(), 1));
    const [kept] = await ask<{ count: number }>(cluster, name, `SELECT count(*)::int FROM ${scene.table}`);
    const lostRows = scene.rows - (kept?.count ?? 0);
    const ratio = round(failoverMs / streamedMs, 2);
    const times = { streamedMs: Math.round(streamedMs), failoverMs: Math.round(failoverMs) };
    console.log(JSON.stringify({ megabytes, ...times, ratio, lostRows, agentsMb }));
    return lostRows === 0 && ratio <= targets.ratio && Math.max(...agentsMb) < targets.agentMb ? 0 : 1;
  } finally {
    signal(manager, "SIGCONT");
  }
}

runBenchmark("handover", async () => {
  const { values } = parseArgs({
    options: {
      megabytes: { type: "string", default: "1024" },
      keep: { type: "boolean", default: false },
    },
  });
  const megabytes = wholeNumber("--megabytes", values.megabytes);
  const settings = {
    "pg_replica.synchronous": "async",
    fsync: "on",
    // Nothing may replace the stopped WAL senders during a load.
    wal_receiver_timeout: "0",
    wal_sender_timeout: "0",
    "pg_replica.unresponsive_timeout": "1h",
  };
  return inDirectory(values.keep, async (directory) => {
    const options = { directory: join(directory, "c"), settings, replicationUser };
    const cluster = await createDemoCluster(options, SecureCluster);
    return unlessStopped(measure(cluster, megabytes)).finally(() => cluster.stop("immediate"));
  });
});
