/**
 * Measures two servers in short alternating turns. A shared machine's speed varies by 10% from second to second, ten
 * times the effect being measured. With turns of 20 ms, both servers see the same conditions.
 */

import { availableParallelism } from "node:os";
import { setTimeout as delay } from "node:timers/promises";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { hasSessions, serverCpuMs, upkeepCpuMs } from "../resources/processes.js";
import { type Heat, type Pair, pairOf, type Work } from "./overhead-result.js";
import { database, type Load, levelTables, Pgbench } from "./pgbench.js";

const turnMs = 20;
/**
 * Each heat uses new clients and backends, because about one process in ten is at least 10% slower for its whole
 * lifetime.
 */
const heatsOfPair = 5;
const deadlineMs = 60_000;

export interface RunningServer {
  readonly pgdata: string;
  readonly postmaster: number;
}

/** A writable primary and its supporting processes. */
export interface Side {
  readonly cluster: DemoCluster;
  readonly port: number;
  readonly primary: RunningServer;
  readonly standbys: readonly RunningServer[];
}

export interface Turns<Kind> {
  readonly loads: ReadonlyMap<Kind, Load>;
  /** The total duration of one side's turns in a pair. */
  readonly seconds: number;
  /** The side that goes first at every step. Alternate it between pairs. */
  readonly managedFirst: boolean;
}

/** Measures one pair for each workload. */
export async function takeTurns<Kind>(
  { loads, seconds, managedFirst }: Turns<Kind>,
  stock: Side,
  managed: Side,
): Promise<ReadonlyMap<Kind, Pair>> {
  const pairs = new Map<Kind, Pair>();
  for (const [kind, load] of loads) {
    const heats: Heat[] = [];
    while (heats.length < heatsOfPair) {
      // Do this concurrently. When it was done in sequence, identical servers differed by 1%.
      await onBoth(stock, managed, managedFirst, ({ cluster, port }) => levelTables(cluster, port));
      const runs = await onBoth(stock, managed, managedFirst, (side) => Run.ready(side, load));
      heats.push(await runHeat(...runs, seconds / heatsOfPair, managedFirst));
    }
    pairs.set(kind, pairOf(heats));
  }
  return pairs;
}

/** Runs `work` on both sides concurrently. @returns the stock side's result and the other side's */
export async function onBoth<T>(stock: Side, managed: Side, managedFirst: boolean, work: (side: Side) => Promise<T>) {
  const begun = managedFirst ? work(managed) : null;
  return Promise.all([work(stock), begun ?? work(managed)]);
}

async function runHeat(ofStock: Run, ofManaged: Run, seconds: number, managedFirst: boolean): Promise<Heat> {
  const runs = managedFirst ? [ofManaged, ofStock] : [ofStock, ofManaged];
  const upkeepBeforeMs = ofManaged.upkeepMs();
  const beganAtMs = performance.now();
  for (let ms = 0; ms < seconds * 1000; ms += turnMs) for (const run of runs) await run.takeTurn();
  const machineMs = (performance.now() - beganAtMs) * availableParallelism();
  const upkeepMs = ofManaged.upkeepMs() - upkeepBeforeMs;
  const [stock, managed] = await Promise.all([ofStock.finish(), ofManaged.finish()]);
  return { stock, managed, upkeepMs, machineMs };
}

/** One side's half of a heat. */
class Run {
  readonly #side: Side;
  readonly #pgbench: Pgbench;
  readonly #cpuBeforeMs: number;
  #turnsMs = 0;

  private constructor(side: Side, pgbench: Pgbench) {
    this.#side = side;
    this.#pgbench = pgbench;
    this.#cpuBeforeMs = this.#cpuMs();
  }

  static async ready(side: Side, load: Load): Promise<Run> {
    return new Run(side, await Pgbench.ready(side.cluster, side.port, load));
  }

  async takeTurn(): Promise<void> {
    const beganAtMs = performance.now();
    this.#pgbench.resume();
    await delay(turnMs);
    this.#pgbench.pause();
    this.#turnsMs += performance.now() - beganAtMs;
  }

  upkeepMs(): number {
    return this.#servers.reduce((sum, { pgdata, postmaster }) => sum + upkeepCpuMs(pgdata, postmaster), 0);
  }

  async finish(): Promise<Work> {
    // Read this while the backends are still running, to exclude the cost of session startup and exit.
    const cpuMs = this.#cpuMs() - this.#cpuBeforeMs;
    const transactions = await this.#pgbench.finish();
    const { primary } = this.#side;
    const ended = () => !hasSessions(primary.pgdata, primary.postmaster, ` ${database} 127.0.0.1(`);
    await waitFor("the backends of pgbench to end", ended, deadlineMs);
    return { transactions, turnsMs: this.#turnsMs, cpuMs };
  }

  get #servers(): readonly RunningServer[] {
    return [this.#side.primary, ...this.#side.standbys];
  }

  #cpuMs(): number {
    return this.#servers.reduce((sum, { pgdata, postmaster }) => sum + serverCpuMs(pgdata, postmaster), 0);
  }
}
