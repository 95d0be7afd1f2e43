/** Measures pg_replica beside PostgreSQL's own tools in a large, old and slow cluster. The two sides take turns. */
import { rmSync } from "node:fs";
import { loadavg } from "node:os";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../src/cli/demo/free-ports.js";
import { describeError } from "../../src/control/errors.js";
import { createCluster } from "../../test/harness/cluster.js";
import { bindir } from "../../test/harness/installation.js";
import { lastLogLines } from "../../test/harness/logs.js";
import { enterLab, isInLab, labProblem } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { SlowDisk } from "../../test/lab/slow-disk.js";
import { readyToArchive } from "../../test/support/backups.js";
import { ReplicaSubject } from "../failover/subject.js";
import { machine } from "../lib/machine.js";
import { inDirectory, note, runBenchmark, unlessStopped } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { table } from "../report/parts.js";
import { addNodes, measureIdle, steady } from "../scale/managed.js";
import { describeSize } from "../scale/result.js";
import { Blocks } from "./blocks.js";
import { Burden, hostNames } from "./burden.js";
import { addRules, age, changeConfiguration, fill } from "./data.js";
import { dismissDoubts, managedOperations } from "./managed.js";
import { describeConditions, type HeavyOptions, type Operation, readOptions } from "./options.js";
import { registerProxies, startProxies, waitForProxies } from "./proxies.js";
import { type HeavyResult, inSeconds, type Measured, type OperationResult, rowsOf, verdictsOf } from "./result.js";
import { HeavyPair } from "./stock.js";
import { checkpointTimeoutMs, measureWrites } from "./writes.js";

interface Stage {
  readonly cluster: DemoCluster;
  readonly pair: HeavyPair;
  readonly stockDirectory: string;
  readonly burden: Burden;
  readonly blocks: Blocks;
}

async function setStage(directory: string, { conditions, operations }: HeavyOptions): Promise<Stage> {
  const [network, disk, blocks] = [await Network.create(hostNames), new SlowDisk(directory), new Blocks(directory)];
  const preloaded = `${disk.environment.LD_PRELOAD}:${blocks.environment.LD_PRELOAD}`;
  const environment = { ...disk.environment, ...blocks.environment, LD_PRELOAD: preloaded };
  const cluster = await createCluster({
    directory: join(directory, "c"),
    startWith: 1,
    // The operations are compared with stock servers that have no TLS.
    isSecure: operations.length === 0,
    host: (name) => ({ ...network.host(name), environment }),
    afterInit: (node) => age(node, conditions.timelines),
    settings: {
      shared_buffers: "128MB",
      // Autovacuum would visit the databases at times that differ between the sides.
      autovacuum: "off",
      checkpoint_timeout: `${checkpointTimeoutMs}ms`,
      log_checkpoints: "on",
      ...(operations.includes("backup") && readyToArchive),
    },
  });
  const [burden, stockDirectory] = [new Burden(conditions, network, disk), join(directory, "b")];
  const pair = new HeavyPair(cluster, stockDirectory, await freePorts(3), burden, operations);
  return { cluster, pair, stockDirectory, burden, blocks };
}

async function measure(stage: Stage, options: HeavyOptions): Promise<Measured> {
  const { cluster, pair, burden, blocks } = stage;
  const { conditions, rows } = options;
  await cluster.start();
  if (rows.includes("operations")) await pair.prepare();
  note(`creating ${describeConditions(conditions)}`);
  const size = await fill(cluster, conditions);
  const proxies = await registerProxies(cluster, conditions);
  addRules(cluster.node("a"), conditions.rules);
  note(`created ${describeSize(size)}`);
  const stock = rows.includes("operations") ? await pair.measureOperations() : new Map<Operation, number>();
  await pair.stop();
  rmSync(stage.stockDirectory, { recursive: true, force: true });

  startProxies(cluster, proxies);
  await waitForProxies(cluster.node("a"), proxies.length);
  if (!options.operations.includes("join")) await addNodes(cluster);
  blocks.endStep("setup");
  const operations: OperationResult[] = [];
  for (const name of options.operations) {
    const result = await operate(stage, name, stock.get(name) ?? Number.NaN);
    operations.push(result);
    // Nothing else can be measured on one node.
    if (name === "join" && result.kind === "failed") return { size, operations };
  }
  const step = async <T>(name: string, work: () => Promise<T>): Promise<T> => {
    await waitForProxies(await steady(cluster), proxies.length);
    return work().finally(() => blocks.endStep(name));
  };
  const burdened = <T>(work: () => Promise<T>) => burden.during(new ReplicaSubject(cluster).servers, work);
  const idle = () => burdened(() => measureIdle(cluster, options.idleSeconds));
  const measured = {
    ...(rows.includes("proxies") && { agentCpuPercent: (await step("proxies", idle)).cpuPercent }),
    ...(rows.includes("writes") && { writes: await step("writes", () => measureWrites(cluster, burden, options)) }),
  };
  if (!rows.includes("blocks")) return { size, operations, ...measured };
  const change = () => changeConfiguration(cluster, conditions.rules);
  const refusal = await step("config", change).catch(describeError);
  if (refusal !== undefined) note(`the change of the configuration failed: ${refusal}`);
  return { size, operations, ...measured, blocks: blocks.longest, ...(refusal && { configRefusal: refusal }) };
}

async function operate({ cluster, burden, blocks }: Stage, name: Operation, stockMs: number): Promise<OperationResult> {
  if (name !== "join") await steady(cluster);
  // As in the baseline, no databases come and go during a restore.
  const servers = name === "restore" ? [] : new ReplicaSubject(cluster).servers;
  try {
    const changesTemplate = name === "join" || name === "backup";
    const managedMs = Math.round(await burden.during(servers, () => managedOperations[name](cluster), changesTemplate));
    if (name === "join") await dismissDoubts(cluster);
    note(`pg_replica ${name}: ${inSeconds(managedMs)}`);
    return { name, stockMs: Math.round(stockMs), kind: "done", managedMs };
  } catch (error) {
    note(`pg_replica ${name} failed: ${describeError(error)}`);
    return { name, stockMs: Math.round(stockMs), kind: "failed", why: describeError(error) };
  } finally {
    blocks.endStep(name);
  }
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  const problem = isInLab() ? null : labProblem();
  if (problem !== null) throw new Error(problem);
  enterLab();
  const loadBefore = loadavg().map((one) => round(one, 2));
  const measured = await inDirectory(options.keep, async (directory) => {
    const stage = await setStage(directory, options);
    try {
      return await unlessStopped(measure(stage, options));
    } catch (error) {
      note(lastLogLines());
      throw error;
    } finally {
      await stage.pair.stop();
      await stage.cluster.stop("immediate");
    }
  });
  const verdicts = verdictsOf(measured);
  for (const error of measured.writes?.clientErrors ?? []) note(`client error: ${error}`);
  console.log(table(rowsOf(verdicts)));
  const result: HeavyResult = { conditions: options.conditions, ...measured, machine: machine(bindir), loadBefore };
  if (options.json) console.log(JSON.stringify(result));
  return verdicts.every(({ isMet }) => isMet) ? 0 : 1;
}

runBenchmark("heavy", main);
