// Chooses the jobs that the runner's options ask for.
import { readFileSync } from "node:fs";
import { describeSelection, needsOwnVersion, selectTests } from "./affected.js";
import { type Job, jobsOf, nameOf } from "./plan.js";
import { recordedSeconds, sharesOf } from "./records.js";
import { testFiles } from "./test-files.js";
import { readSources } from "./work-tree.js";

/**
 * Every job of every test file.
 * @param installed the major version of the machine's own server
 */
export function readSuite(installed: number): Job[] {
  const files = ["test/unit", "test/integration"].flatMap(testFiles).sort();
  return files.flatMap((file) => jobsOf(file, readFileSync(file, "utf8"), installed));
}

export interface Parts {
  readonly common: boolean;
  /** Numbered from 1. */
  readonly shares: readonly number[];
}

/** Keeps the whole suite if no part is named. */
export function keepParts(suite: readonly Job[], { common, shares }: Parts): Job[] {
  if (!common && shares.length === 0) return [...suite];
  const dealt = sharesOf(suite).flatMap((jobs, index) => (shares.includes(index + 1) ? jobs : []));
  return suite.filter((job) => (job.isCommon ? common : dealt.includes(job)));
}

/** Keeps one job of each file, and runs the whole file on this version. */
export function onceOn(major: number, jobs: readonly Job[]): Job[] {
  return jobs
    .filter((job) => job === jobs.find(({ file }) => file === job.file))
    .map((job) => ({ ...job, major: job.major && major, isRepeat: false }));
}

/** An edited test keeps all its jobs. Another chosen file runs once, on `major` if it can. `report` says what was left out. */
export function keepAffected(
  jobs: readonly Job[],
  changed: readonly string[],
  major: number,
): { jobs: Job[]; report: string[] } {
  const byFile = new Map<string, Job[]>();
  for (const job of jobs) byFile.set(job.file, [...(byFile.get(job.file) ?? []), job]);
  const kept = (file: string): Job[] => {
    const own = byFile.get(file) ?? [];
    if (changed.includes(file)) return own;
    return needsOwnVersion(file) ? own.slice(0, 1) : onceOn(major, own);
  };
  const secondsOf = recordedSeconds();
  const suite = {
    sources: new Map([...readSources()].filter(([path]) => !path.endsWith(".test.ts") || byFile.has(path))),
    isQuick: (file: string) => byFile.get(file)?.[0]?.tier === "quick",
    cpuSeconds: (file: string) => kept(file).reduce((sum, job) => sum + secondsOf(nameOf(job)), 0),
  };
  const selection = selectTests(changed, suite);
  return { jobs: selection.chosen.flatMap(kept), report: describeSelection(selection, suite) };
}
