/**
 * Two servers that are measured in short turns. The speed of a shared machine changes by a tenth from one second to the next, which is ten
 * times what is looked for; in turns of a fiftieth of a second both have the same machine.
 */
import { availableParallelism } from "node:os";
import { setTimeout as delay } from "node:timers/promises";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { hasSessions, serverCpuMs, upkeepCpuMs } from "../resources/processes.js";
import { type Heat, type Pair, pairOf, type Work } from "./overhead-result.js";
import { database, type Load, levelTables, Pgbench } from "./pgbench.js";

const turnMs = 20;
/** Each with new clients and backends: about one in ten of those is slower by a tenth or more, for as long as it lives. */
const heatsOfPair = 5;
const deadlineMs = 60_000;

export interface RunningServer {
  readonly pgdata: string;
  readonly postmaster: number;
}

/** A primary that takes writes, and all that works for it. */
export interface Side {
  readonly cluster: DemoCluster;
  readonly port: number;
  readonly primary: RunningServer;
  readonly standbys: readonly RunningServer[];
}

export interface Turns<Kind> {
  readonly loads: ReadonlyMap<Kind, Load>;
  /** Of each side in a pair, all its turns together. */
  readonly seconds: number;
  /** In everything; to be changed from pair to pair. */
  readonly managedFirst: boolean;
}

/** One pair of each kind. */
export async function takeTurns<Kind>(
  { loads, seconds, managedFirst }: Turns<Kind>,
  stock: Side,
  managed: Side,
): Promise<ReadonlyMap<Kind, Pair>> {
  const pairs = new Map<Kind, Pair>();
  for (const [kind, load] of loads) {
    const heats: Heat[] = [];
    while (heats.length < heatsOfPair) {
      // At the same time: one after the other, two servers that were the same differed by a hundredth.
      await onBoth(stock, managed, managedFirst, ({ cluster, port }) => levelTables(cluster, port));
      const runs = await onBoth(stock, managed, managedFirst, (side) => Run.ready(side, load));
      heats.push(await runHeat(...runs, seconds / heatsOfPair, managedFirst));
    }
    pairs.set(kind, pairOf(heats));
  }
  return pairs;
}

/** At the same time. @returns what `work` gives for the stock side, and for the other */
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
    // While its backends live: what it costs to begin and end a session is not in it.
    const cpuMs = this.#cpuMs() - this.#cpuBeforeMs;
    const transactions = await this.#pgbench.finish();
    const { cluster, primary } = this.#side;
    const ended = () => !hasSessions(primary.pgdata, primary.postmaster, ` ${database} 127.0.0.1(`);
    await cluster.waitFor("the backends of pgbench to end", ended, deadlineMs);
    return { transactions, turnsMs: this.#turnsMs, cpuMs };
  }

  get #servers(): readonly RunningServer[] {
    return [this.#side.primary, ...this.#side.standbys];
  }

  #cpuMs(): number {
    return this.#servers.reduce((sum, { pgdata, postmaster }) => sum + serverCpuMs(pgdata, postmaster), 0);
  }
}
