// Deals the jobs outside the common part into the shares, of which CI runs one at a time. Pure.
import { dirname } from "node:path";
import { type Job, nameOf } from "./plan.js";

/**
 * A job stays in the share that lists it. Otherwise a change could move a job past its turn, or out of the share that it has
 * just failed. The other jobs, costliest first, each go to the share that has the least of their file, then of their folder,
 * and then the least work.
 * @param listed the names of each share's jobs
 */
export function dealShares(
  jobs: readonly Job[],
  listed: ReadonlyArray<readonly string[]>,
  secondsOf: (name: string) => number,
): Job[][] {
  const seconds = (job: Job) => secondsOf(nameOf(job));
  const shares = listed.map((): Job[] => []);
  const unlisted: Job[] = [];
  for (const job of jobs.filter(({ isCommon }) => !isCommon)) {
    const share = shares[listed.findIndex((names) => names.includes(nameOf(job)))];
    (share ?? unlisted).push(job);
  }
  for (const job of unlisted.sort((a, b) => seconds(b) - seconds(a))) {
    const ofFile = (share: Job[]) => share.filter(({ file }) => file === job.file).length;
    const ofFolder = (share: Job[]) => share.filter(({ file }) => dirname(file) === dirname(job.file)).length;
    const work = (share: Job[]) => share.reduce((sum, other) => sum + seconds(other), 0);
    const [emptiest] = [...shares].sort(
      (a, b) => ofFile(a) - ofFile(b) || ofFolder(a) - ofFolder(b) || work(a) - work(b),
    );
    emptiest?.push(job);
  }
  return shares;
}
