/** The entry point of `bench/sites.sh`. */

import { loadavg } from "node:os";
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { enterLab, labProblem } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { machine } from "../lib/machine.js";
import { inDirectory, runBenchmark, wholeNumber } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { measureDisaster } from "./disaster.js";
import { measureLatency } from "./latency.js";
import { pairHosts, withPair } from "./pair.js";
import { measureSiteLoss } from "./site-loss.js";
import { hosts, leaseMs, roundTripMs, type Stage, withStretchedCluster } from "./stage.js";
import { measureSwap } from "./swap.js";

const pairParts = ["swap", "disaster"];
const parts = ["latency", "site-loss", ...pairParts];

async function measure(stage: Stage, only: readonly string[]) {
  const stretched = only.every((part) => pairParts.includes(part))
    ? { latency: null, siteLoss: null }
    : await withStretchedCluster(stage, async (cluster) => ({
        latency: only.includes("latency") ? await measureLatency(stage, cluster) : null,
        siteLoss: only.includes("site-loss") ? await measureSiteLoss(stage, cluster) : null,
      }));
  if (!only.some((part) => pairParts.includes(part))) return { ...stretched, swap: null, disaster: null };
  return withPair(stage, async (pair) => ({
    ...stretched,
    swap: only.includes("swap") ? await measureSwap(stage, pair) : null,
    disaster: only.includes("disaster") ? await measureDisaster(stage, pair) : null,
  }));
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      keep: { type: "boolean", default: false },
      rounds: { type: "string", default: "5" },
      only: { type: "string", default: parts.join(",") },
      bindir: { type: "string" },
    },
  });
  const [rounds, only, bindir] = [
    wholeNumber("--rounds", values.rounds),
    values.only.split(","),
    findBindir(values.bindir),
  ];
  if (!only.every((part) => parts.includes(part))) throw new Error(`--only takes ${parts.join(", ")}`);
  const problem = labProblem();
  if (problem !== null) throw new Error(problem);
  enterLab();
  const loadBefore = loadavg().map((load) => round(load, 2));
  const network = await Network.create([...hosts, ...pairHosts]);
  const results = await inDirectory(values.keep, (directory) => measure({ network, directory, bindir, rounds }, only));
  network.close();
  const checked = [results.siteLoss, results.swap, results.disaster].flatMap((part) => part ?? []);
  const total = (key: "lost" | "overlaps") =>
    checked.length === 0 ? null : checked.reduce((sum, part) => sum + part[key], 0);
  const [lost, overlaps] = [total("lost"), total("overlaps")];
  const held = Object.values(results).every((result) => result?.held !== false);
  const result = { rounds, lost, overlaps, roundTripMs, leaseMs, ...results, held };
  console.log(values.json ? JSON.stringify({ ...result, machine: machine(bindir), loadBefore }) : result);
  return held ? 0 : 1;
}

runBenchmark("sites", main);
