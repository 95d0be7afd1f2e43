/**
 * Measures whether a failover takes longer with more nodes. On one machine, nine nodes would compete for CPUs that
 * three have to themselves, so each node gets the same CPU share, and the sizes alternate.
 */

import { availableParallelism, loadavg } from "node:os";
import { join } from "node:path";
import { installCommit } from "../lib/baseline.js";
import { machine } from "../lib/machine.js";
import { inDirectory, unlessStopped } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { ProcessorShares } from "./cpu-shares.js";
import type { FailoverOptions } from "./options.js";
import { evaluate, type FailoverResult } from "./result.js";
import { type Programs, Stage } from "./run.js";
import { showFlatness, showSizes } from "./show.js";
import { flatness, type MeasuredSizes, shareOfHost, sizes } from "./sizes-result.js";

/** @returns the exit code */
export async function compareSizes(options: FailoverOptions): Promise<number> {
  const loadBefore = loadavg().map((one) => round(one, 2));
  const share = shareOfHost(availableParallelism());
  const shares = new ProcessorShares(share);
  let points: FailoverResult[];
  try {
    points = await inDirectory(options.keep, (directory) => measureAll(options, shares, directory));
  } finally {
    shares.remove();
  }
  const { beside: commit } = options;
  const baseline = commit === undefined ? undefined : { commit, points: points.splice(points.length / 2) };
  if (baseline !== undefined) {
    console.log(`${commit}:`);
    showSizes(baseline.points, share);
    console.log("this build:");
  }
  const flat = flatness(points);
  showSizes(points, share);
  showFlatness(flat);
  const told: MeasuredSizes = { share, points, baseline, flat, machine: machine(options.bindir), loadBefore };
  if (options.json) console.log(JSON.stringify(told));
  return flat?.held === false ? 1 : 0;
}

async function measureAll(options: FailoverOptions, shares: ProcessorShares, directory: string) {
  const stages: Stage[] = [];
  const run = async () => {
    const builds: Programs[] = [options];
    if (options.beside !== undefined) {
      const { bindir, bundle } = await installCommit(options.beside, directory);
      builds.push({ ...options, bindir, bundle: null, program: [process.execPath, bundle] });
    }
    const chosen = sizes.filter((size) => !options.ends || size === sizes[0] || size === sizes.at(-1));
    for (const build of builds) {
      for (const size of chosen) {
        const place = join(directory, `${size.nodes}${build === options ? "" : "b"}`);
        const stage = await Stage.create({ ...options, ...size }, build, place, shares);
        stages.push(stage);
        await stage.start();
      }
    }
    for (let number = 1; number <= options.rounds; number++) for (const stage of stages) await stage.round(number);
    return stages.map(({ conditions, summaries }) => evaluate(conditions, summaries));
  };
  try {
    return await unlessStopped(run());
  } finally {
    await Promise.all(stages.map((stage) => stage.stop()));
  }
}
