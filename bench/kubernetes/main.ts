/** The entry point of `bench/kubernetes.sh`. */
import { mkdtempSync, rmSync } from "node:fs";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { describeError } from "../../src/control/errors.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { saveImage } from "../../test/containers/image.js";
import { enterLab, isInLab, labProblem } from "../../test/lab/enter.js";
import { machine } from "../lib/machine.js";
import { note, runBenchmark, subset } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { Kubernetes } from "./kubernetes.js";
import { load, measure, type ScenarioResult } from "./measure.js";
import { Release, releaseName } from "./release.js";
import { scenarios } from "./scenarios.js";

/** Runs outside the namespaces: the build needs the network, and the directory can go only after its mounts. */
async function prepareDirectory(keep: boolean): Promise<void> {
  const problem = labProblem();
  if (problem !== null) throw new Error(problem);
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-bench-"));
  process.env.PG_REPLICA_BENCH_DIRECTORY = directory;
  process.on("exit", () => (keep ? note(`the files are in ${directory}`) : rmSync(directory, { recursive: true })));
  process.on("SIGINT", () => process.exit(2));
  note("building the image");
  await saveImage(join(directory, "image.tar"));
}

async function runScenarios(kubernetes: Kubernetes, only: readonly string[], bindir: string) {
  const release = new Release(kubernetes);
  note("installing the chart");
  await release.apply();
  await release.waitForHealthy();
  await release.query(release.primary, "CREATE EXTENSION pg_replica; GRANT pg_monitor TO app");
  await Pgbench.initialize(bindir, release.service, 2);
  const results: Record<string, ScenarioResult> = {};
  for (const [name, scenario] of Object.entries(scenarios).filter(([name]) => only.includes(name))) {
    results[name] = await measure(release, scenario, bindir);
    note(`${name}: ${JSON.stringify(results[name])}`);
  }
  note(await kubernetes.helm("test", releaseName, "--logs"));
  return results;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      keep: { type: "boolean", default: false },
      only: { type: "string" },
      bindir: { type: "string" },
    },
  });
  const only = subset("--only", values.only, Object.keys(scenarios));
  const bindir = findBindir(values.bindir);
  if (!isInLab()) await prepareDirectory(values.keep);
  enterLab();
  const loadBefore = loadavg().map((one) => round(one, 2));
  const kubernetes = new Kubernetes(process.env.PG_REPLICA_BENCH_DIRECTORY ?? "");
  note("starting Kubernetes");
  await kubernetes.start(join(kubernetes.directory, "image.tar"));
  const results = await runScenarios(kubernetes, only, bindir).catch(async (error: unknown) => {
    const pods = `-lapp.kubernetes.io/instance=${releaseName}`;
    note(await kubernetes.kubectl("logs", pods, "--all-containers", "--prefix", "--tail=30").catch(describeError));
    throw error;
  });
  const total = (count: (result: ScenarioResult) => number): number =>
    Object.values(results).reduce((sum, result) => sum + count(result), 0);
  const totals = {
    clientErrors: total(({ planned, clientErrors }) => (planned ? clientErrors : 0)),
    lost: total(({ lost }) => lost),
    overlaps: total(({ overlaps }) => overlaps),
  };
  const held = Object.values(totals).every((count) => count === 0);
  const versions = {
    kubernetes: await kubernetes.kubectl("get", "node/node", "-ojsonpath={.status.nodeInfo.kubeletVersion}"),
    helm: await kubernetes.helm("version", "--template={{.Version}}"),
  };
  const result = { ...totals, held, ...load, scenarios: results, ...versions };
  console.log(values.json ? JSON.stringify({ ...result, machine: machine(bindir), loadBefore }) : result);
  return held ? 0 : 1;
}

runBenchmark("kubernetes", main);
