/** Two clusters of three nodes swap roles under load, and swap back. Each swap runs the two commands that an operator would. */

import type { ClusterWriter } from "../../src/cli/demo/cluster-writer.js";
import { note } from "../lib/run.js";
import { commonRows, countInLogs, type LogCounts, type Pair, type Site, waitForWrites, writesOf } from "./pair.js";
import { countOverlaps, type Stage } from "./stage.js";

const limitMs = 3000;

export interface SwapResult extends LogCounts {
  readonly acknowledged: number;
  readonly lost: number;
  readonly overlaps: number;
  /** From the last write that one cluster acknowledges to the first that the other does; two per round. */
  readonly gapsMs: readonly number[];
  readonly limitMs: number;
  readonly held: boolean;
}

interface Side {
  readonly site: Site;
  readonly writer: ClusterWriter;
}

export function startSide(site: Site): Side {
  return { site, writer: site.startWriter() };
}

export async function measureSwap({ rounds }: Stage, pair: Pair): Promise<SwapResult> {
  const [one, other] = [startSide(pair[0]), startSide(pair[1])];
  const gapsMs: number[] = [];
  for (let round = 1; round <= rounds; round++) {
    gapsMs.push(await swap(one, other), await swap(other, one));
    note(`swap and back, round ${round}: ${gapsMs.slice(-2).join(" and ")} ms`);
  }
  await Promise.all([one.writer.stop(), other.writer.stop()]);
  const writes = [one.writer, other.writer].flatMap(writesOf);
  const present = await commonRows(pair);
  const lost = writes.filter(({ id }) => !present.has(id)).length;
  const overlaps = countOverlaps(writes);
  const counts = await countInLogs(pair);
  const held = lost + overlaps + counts.fullCopies + counts.refusedLogins === 0 && Math.max(...gapsMs) < limitMs;
  return { acknowledged: writes.length, lost, overlaps, ...counts, gapsMs, limitMs, held };
}

/** @returns the gap between the writes */
export async function swap(from: Side, to: Side): Promise<number> {
  const [primary, leader] = [await from.site.waitForLeader(), await to.site.waitForLeader()];
  const demote = `pg_replica demote-cluster --upstream ${to.site.hosts}`;
  await primary.waitForCommand(`${demote} --dry-run`);
  await waitForWrites(from.writer);
  const startMs = performance.now();
  await primary.run(`${demote} --yes`);
  await leader.run("pg_replica promote-cluster --yes");
  await waitForWrites(to.writer, startMs);
  const resumedMs = to.writer.acknowledged.find(({ ackedMs }) => ackedMs > startMs)?.ackedMs ?? Number.NaN;
  return Math.round(resumedMs - (from.writer.last?.ackedMs ?? Number.NaN));
}
