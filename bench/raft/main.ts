/**
 * Measures Raft at several group sizes, with the product's core, log, driver and transport, and one process per node.
 */

import { rmSync } from "node:fs";
import { mkdir, mkdtemp, readFile, writeFile } from "node:fs/promises";
import { cpus, loadavg, tmpdir, totalmem } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { leaseTimings } from "../../src/control/failover/lease.js";
import { note, runBenchmark, unlessStopped } from "../lib/run.js";
import { percentile, round } from "../lib/statistics.js";
import { bareAppends, fileSystemOf } from "./bare-disk.js";
import { killEverything } from "./cluster.js";
import { measureSize, type SizeResult } from "./measures.js";
import { type RaftBenchOptions, raftBenchUsage, readRaftOptions } from "./options.js";
import { intoDocument, type Machine, markdown, type RaftResult } from "./report.js";

const page = fileURLToPath(new URL("../../../docs/contributing/benchmarking.md", import.meta.url));

async function describeMachine(directory: string): Promise<Machine> {
  const appends = await bareAppends(directory, 200, 256);
  return {
    cores: cpus().length,
    cpu: cpus()[0]?.model ?? "unknown",
    memoryBytes: totalmem(),
    node: process.versions.node,
    fileSystem: await fileSystemOf(directory),
    fdatasyncMs: round(percentile(appends, 50), 2),
    load: round(loadavg()[0] ?? 0, 2),
  };
}

async function measure(options: RaftBenchOptions, directory: string): Promise<RaftResult> {
  const { electionTimeoutMs, heartbeatIntervalMs } = leaseTimings(options.leaseMs);
  const startMs = performance.now();
  const machine = await describeMachine(directory);
  const sizes: SizeResult[] = [];
  for (const size of options.nodes) {
    sizes.push(await measureSize({ options, directory, note }, size, options.proposals));
  }
  return {
    machine,
    electionTimeoutMs,
    heartbeatIntervalMs,
    rounds: options.rounds,
    restartRounds: options.restartRounds,
    elapsedSeconds: round((performance.now() - startMs) / 1000),
    sizes,
  };
}

async function main(): Promise<number> {
  const options = readRaftOptions(process.argv.slice(2));
  if (options === null) {
    console.log(raftBenchUsage);
    return 0;
  }
  const place = options.directory ?? tmpdir();
  await mkdir(place, { recursive: true });
  const directory = await mkdtemp(join(place, "pg_replica-raft-bench-"));
  // Clean up however this process exits. Retries are needed because a dying node can still create a file.
  process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 }));
  try {
    const result = await unlessStopped(measure(options, directory));
    if (result.machine.fileSystem === "tmpfs")
      note(`${place} is in memory, where fdatasync costs nothing: choose a disk with --directory`);
    const text = markdown(result);
    console.log(text);
    if (options.docs) await writeFile(page, intoDocument(await readFile(page, "utf8"), text));
    if (options.json) console.log(JSON.stringify(result));
    return 0;
  } finally {
    await killEverything();
  }
}

runBenchmark("raft", main);
