/**
 * Times the addition of a node, from `pg_replica join` until it streams and votes, alternating with plain pg_basebackup
 * of the same server. Uses real servers and agents.
 */

import { mkdtempSync, rmSync } from "node:fs";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { createCluster } from "../../test/harness/cluster.js";
import { round, summarize } from "../lib/statistics.js";
import { fill, numberFrom, plainCopy, timed } from "./copies.js";

/** The target, as a multiple of the time of the plain copy. */
const floor = 1.15;
const queryTimeoutMs = 600_000;
const joinDeadlineMs = 600_000;

const usage = `add-node.sh [--json] [--size-gb N] [--rounds N] [--dir DIR]
  --json      one JSON object as the last line
  --size-gb   size of the cluster (default 5; needs three times as much disk)
  --rounds    nodes added, and plain copies (default 3)
  --dir       where the servers' folder is made (default: the system's temporary one)`;

interface Options {
  readonly json: boolean;
  readonly sizeGb: number;
  readonly rounds: number;
  readonly dir: string;
}

function readOptions(): Options {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      "size-gb": { type: "string", default: "5" },
      rounds: { type: "string", default: "3" },
      dir: { type: "string", default: tmpdir() },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  const number = (name: "size-gb" | "rounds", least: number) => numberFrom(least, `--${name}`, values[name]);
  return {
    json: values.json,
    sizeGb: number("size-gb", 0.1),
    rounds: Math.floor(number("rounds", 1)),
    dir: values.dir,
  };
}

interface Added {
  readonly copySeconds: number;
  readonly totalSeconds: number;
}

/** Includes the commands that an operator would run, and the wait for the node to vote. */
async function addNode(cluster: DemoCluster): Promise<Added> {
  let copySeconds = 0;
  const totalSeconds = await timed(async () => {
    const startMs = performance.now();
    await cluster.join("b", "a");
    copySeconds = (performance.now() - startMs) / 1000;
    await cluster.waitForHealthy(joinDeadlineMs);
  });
  return { copySeconds, totalSeconds };
}

async function takeAway(cluster: DemoCluster): Promise<void> {
  await cluster.run(["remove", "b", "--yes", "--socket", cluster.node("a").socketPath]);
  await cluster.node("b").stopService();
  await cluster.node("b").wipe();
}

async function measure(options: Options, cluster: DemoCluster): Promise<Record<string, unknown>> {
  await cluster.start();
  note(`filling a server with ${options.sizeGb} GB`);
  const config = { ...serverConfig(cluster, cluster.node("a")), query_timeout: queryTimeoutMs };
  const clusterBytes = await withClient(config, async (client) => {
    await fill((sql) => client.query(sql), options.sizeGb);
    const sql = "SELECT sum(pg_database_size(oid))::bigint AS bytes FROM pg_database";
    return Number((await client.query<{ bytes: string }>(sql)).rows[0]?.bytes);
  });
  const plain: number[] = [];
  const added: Added[] = [];
  const copy = join(cluster.directory, "copy");
  for (let number = 1; number <= options.rounds; number += 1) {
    plain.push(await timed(() => plainCopy(cluster.nodeConnectionString("a"), copy)));
    rmSync(copy, { recursive: true, force: true });
    added.push(await addNode(cluster));
    await takeAway(cluster);
    const last = added.at(-1);
    note(
      `round ${number} of ${options.rounds}: plain ${plain.at(-1)?.toFixed(1)} s, a node ${last?.totalSeconds.toFixed(1)} s, ${last?.copySeconds.toFixed(1)} s of it pg_replica join`,
    );
  }
  const plainS = summarize(plain);
  const totalS = summarize(added.map(({ totalSeconds }) => totalSeconds));
  const copyS = summarize(added.map(({ copySeconds }) => copySeconds));
  const ratio = totalS.median / plainS.median;
  return {
    clusterMB: round(clusterBytes / 2 ** 20),
    rounds: options.rounds,
    plainSeconds: round(plainS.median, 2),
    addSeconds: round(totalS.median, 2),
    joinSeconds: round(copyS.median, 2),
    ratio: round(ratio, 3),
    floors: { add: { limit: floor, held: ratio <= floor } },
    values: {
      plain: plain.map((one) => round(one, 2)),
      add: added.map(({ totalSeconds }) => round(totalSeconds, 2)),
      join: added.map(({ copySeconds }) => round(copySeconds, 2)),
    },
    load: loadavg().map((one) => round(one, 2)),
  };
}

function note(text: string): void {
  console.error(text);
}

async function main(): Promise<number> {
  const options = readOptions();
  const directory = mkdtempSync(join(options.dir, "pgr-add-"));
  const settings = { shared_buffers: "128MB", max_wal_size: "1GB" };
  const cluster = await createCluster({ directory, names: ["a", "b"], startWith: 1, settings });
  try {
    const result = await measure(options, cluster);
    console.log(
      `a node of ${result.clusterMB} MB: ${result.addSeconds} s until it votes (pg_replica join: ${result.joinSeconds} s), beside ${result.plainSeconds} s of plain pg_basebackup, ratio ${result.ratio} (target ${floor})`,
    );
    if (options.json) console.log(JSON.stringify(result));
    const held = Object.values(result.floors as Readonly<Record<string, { readonly held: boolean }>>);
    return held.every((one) => one.held) ? 0 : 1;
  } finally {
    await cluster.destroy();
  }
}

process.exitCode = await main().catch((error: unknown) => {
  console.error(`add-node: ${error instanceof Error ? error.message : String(error)}`);
  return 2;
});
