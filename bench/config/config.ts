/**
 * Measures the time from starting `pg_replica config set` until an open session on every node sees the new value. The baseline
 * runs psql with ALTER SYSTEM and a reload against each node in turn, which validates nothing in advance.
 */

import { execFile } from "node:child_process";
import { loadavg } from "node:os";
import { join } from "node:path";
import { parseArgs, promisify } from "node:util";
import pg from "pg";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { describeError } from "../../src/control/errors.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { inDirectory, note, unlessStopped, wholeNumber } from "../lib/run.js";
import { round, summarize } from "../lib/statistics.js";

const budgetMs = 1000;
const giveUpMs = 30_000;
const pollMs = 5;

async function timeUntilInForce(
  sessions: readonly pg.Client[],
  name: string,
  value: string,
  change: () => Promise<void>,
): Promise<number> {
  const startMs = performance.now();
  const watch = async () => {
    for (const session of sessions) {
      const isInForce = async () =>
        (await session.query("SELECT WHERE current_setting($1) = $2", [name, value])).rowCount !== 0;
      await waitFor(`${name} to change`, isInForce, giveUpMs, pollMs);
    }
    return round(performance.now() - startMs);
  };
  return (await Promise.all([watch(), change()]))[0];
}

async function alterEachNode(cluster: DemoCluster, assignment: string): Promise<void> {
  const statements = ["-c", `ALTER SYSTEM SET ${assignment}`, "-c", "SELECT pg_reload_conf()"];
  const env = { ...process.env, PGPASSWORD: cluster.password };
  for (const { name } of cluster.nodes) {
    await promisify(execFile)(
      join(cluster.bindir, "psql"),
      ["-X", "-d", cluster.nodeConnectionString(name), ...statements],
      { env },
    );
  }
}

async function measure(cluster: DemoCluster, rounds: number) {
  await cluster.start();
  const sessions = cluster.nodes.map((node) => new pg.Client(serverConfig(cluster, node)));
  const replicated: number[] = [];
  const manual: number[] = [];
  try {
    for (const session of sessions) await session.on("error", ({ message }) => note(message)).connect();
    for (let index = 0; index < rounds; index++) {
      // An odd number is never displayed in a larger unit.
      const value = `${8193 + 2 * index}kB`;
      const socket = cluster.nodes[index % cluster.nodes.length]?.socketPath ?? "";
      const set = () => cluster.run(["config", "set", `work_mem=${value}`, "--yes", "--socket", socket]);
      const alter = () => alterEachNode(cluster, `maintenance_work_mem = '${value}'`);
      replicated.push(await timeUntilInForce(sessions, "work_mem", value, set));
      manual.push(await timeUntilInForce(sessions, "maintenance_work_mem", value, alter));
      note(`round ${index + 1} of ${rounds}: config set ${replicated.at(-1)} ms, psql ${manual.at(-1)} ms`);
    }
  } finally {
    await Promise.all(sessions.map((session) => session.end()));
  }
  return { configSetMs: summarize(replicated), psqlMs: summarize(manual) };
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      nodes: { type: "string", default: "5" },
      rounds: { type: "string", default: "21" },
      bindir: { type: "string" },
    },
  });
  const [nodes, rounds] = [wholeNumber("--nodes", values.nodes), wholeNumber("--rounds", values.rounds)];
  const names = Array.from({ length: nodes }, (_, index) => `n${index + 1}`);
  const { configSetMs, psqlMs } = await inDirectory(false, async (directory) => {
    const cluster = await createCluster({ directory: join(directory, "c"), bindir: values.bindir, names });
    return unlessStopped(measure(cluster, rounds)).finally(() => cluster.destroy());
  });
  const ratio = round(configSetMs.median / psqlMs.median, 2);
  const held = configSetMs.median <= budgetMs;
  console.log(
    `in force on ${nodes} nodes after a median of ${round(configSetMs.median)} ms (at most ${configSetMs.max} ms; budget ${budgetMs} ms), ${ratio} times the ${round(psqlMs.median)} ms of psql`,
  );
  if (values.json)
    console.log(JSON.stringify({ nodes, rounds, configSetMs, psqlMs, ratio, budgetMs, held, load: loadavg() }));
  return held ? 0 : 1;
}

process.exitCode = await main().catch((error: unknown) => {
  console.error(`config: ${describeError(error)}`);
  return 2;
});
