/** What the pairs of `bench/throughput/overhead.ts` say, without running anything. */
import { medianInterval, percentile, round } from "../lib/statistics.js";

export const kinds = ["select", "tpcb"] as const;
export type Kind = (typeof kinds)[number];

export const kindNames: Readonly<Record<Kind, string>> = {
  select: "pgbench -S -M prepared",
  tpcb: "pgbench (TPC-B) -M prepared",
};

/** One run of pgbench. */
export interface Slice {
  readonly perSecond: number;
  /** Of the servers and agents, a transaction; pgbench's own is not in it. */
  readonly cpuMicros: number;
}

/** Two runs that took turns. */
export interface Pair {
  readonly stock: Slice;
  readonly managed: Slice;
  /** How much of the machine the agents took, with all that they make their servers do. */
  readonly upkeepShare: number;
}

/** What one side has done in its turns. */
export interface Work {
  readonly transactions: number;
  readonly turnsMs: number;
  /** Of its servers and agents, in the turns of both sides. */
  readonly cpuMs: number;
}

/** Both sides' turns with the same clients. */
export interface Heat {
  readonly stock: Work;
  readonly managed: Work;
  /** The agents' processor time, of the `machineMs` that all processors had in the turns of both sides. */
  readonly upkeepMs: number;
  readonly machineMs: number;
}

/**
 * The heat with the median ratio. Agents go on in the stock side's turns, and would so drop out of the ratio: the stock side is given back
 * the share of the machine that they took, in all heats, so that what they do seldom counts too.
 * @throws Error when there is no heat
 */
export function pairOf(heats: readonly Heat[]): Pair {
  const ratio = ({ stock, managed }: Heat) => sliceOf(managed).perSecond / sliceOf(stock).perSecond;
  const middle = [...heats].sort((a, b) => ratio(a) - ratio(b))[Math.floor((heats.length - 1) / 2)];
  if (middle === undefined) throw new Error("a pair needs a heat");
  const { stock, managed, upkeepMs } = middle;
  const sum = (name: "upkeepMs" | "machineMs") => heats.reduce((all, heat) => all + heat[name], 0);
  const upkeepShare = sum("upkeepMs") / sum("machineMs");
  const inStockTurnsMs = (upkeepMs * stock.turnsMs) / (stock.turnsMs + managed.turnsMs);
  return {
    stock: sliceOf({ ...stock, turnsMs: stock.turnsMs * (1 - upkeepShare) }),
    managed: sliceOf({ ...managed, cpuMs: managed.cpuMs - inStockTurnsMs }),
    upkeepShare,
  };
}

function sliceOf({ transactions, turnsMs, cpuMs }: Work): Slice {
  return { perSecond: (transactions * 1000) / turnsMs, cpuMicros: (cpuMs * 1000) / transactions };
}

/** The least share of stock throughput that is good enough. */
export const floor = 0.98;

export interface KindResult {
  /** Median, quartiles and extremes of the pairs' ratios, managed to stock. */
  readonly medianRatio: number;
  /** Where the median lies with 95 %, by the pairs' own spread (bootstrap). */
  readonly interval: readonly [number, number];
  readonly lowerQuartile: number;
  readonly upperQuartile: number;
  readonly min: number;
  readonly max: number;
  readonly ratios: readonly number[];
  readonly stockTps: number;
  readonly managedTps: number;
  /** Quartiles' distance of the stock runs among themselves, by their median: the noise that each ratio stands in. */
  readonly stockSpread: number;
  /** Processor time a transaction, managed to stock: more than 1 costs. Other programs disturb it less than throughput. */
  readonly cpuRatio: number;
  readonly cpuInterval: readonly [number, number];
  readonly stockCpuMicros: number;
  readonly managedCpuMicros: number;
  /** The part of the loss that is the agents', in percent. */
  readonly upkeepPercent: number;
  readonly held: boolean;
}

/** @throws Error when there is no pair */
export function evaluate(pairs: readonly Pair[], floor: number): KindResult {
  const ratios = pairs.map(({ stock, managed }) => managed.perSecond / stock.perSecond);
  const cpuRatios = pairs.map(({ stock, managed }) => managed.cpuMicros / stock.cpuMicros);
  const stockRates = pairs.map(({ stock }) => stock.perSecond);
  const medianOf = (read: (pair: Pair) => number) => percentile(pairs.map(read), 50);
  const median = percentile(ratios, 50);
  const interval = rounded(medianInterval(ratios));
  return {
    medianRatio: round(median, 4),
    interval,
    lowerQuartile: round(percentile(ratios, 25), 4),
    upperQuartile: round(percentile(ratios, 75), 4),
    min: round(percentile(ratios, 0), 4),
    max: round(percentile(ratios, 100), 4),
    ratios: ratios.map((ratio) => round(ratio, 4)),
    stockTps: round(
      medianOf(({ stock }) => stock.perSecond),
      0,
    ),
    managedTps: round(
      medianOf(({ managed }) => managed.perSecond),
      0,
    ),
    stockSpread: round((percentile(stockRates, 75) - percentile(stockRates, 25)) / percentile(stockRates, 50), 4),
    cpuRatio: round(percentile(cpuRatios, 50), 4),
    cpuInterval: rounded(medianInterval(cpuRatios)),
    stockCpuMicros: round(medianOf(({ stock }) => stock.cpuMicros)),
    managedCpuMicros: round(medianOf(({ managed }) => managed.cpuMicros)),
    upkeepPercent: round(100 * medianOf(({ upkeepShare }) => upkeepShare), 2),
    held: median >= floor && !isBiased({ ratios, interval }),
  };
}

/** With fewer, even all of them come out above 1 by chance more often than once in forty times. */
const fewestPairsForBias = 6;

/** pg_replica makes nothing faster: where that seems certain, the two sides differ in something else, and no floor is shown. */
export function isBiased({ ratios, interval }: Pick<KindResult, "ratios" | "interval">): boolean {
  return ratios.length >= fewestPairsForBias && interval[0] > 1;
}

function rounded([from, to]: readonly [number, number]): readonly [number, number] {
  return [round(from, 4), round(to, 4)];
}

/**
 * How many transactions pgbench says at its end that it has made.
 * @throws Error when it does not say so, or when transactions have failed
 */
export function readTransactions(output: string): number {
  const count = /^number of transactions actually processed: ([1-9][0-9]*)/m.exec(output);
  const failed = /^number of failed transactions: ([0-9]+)/m.exec(output);
  if (count === null) throw new Error(`pgbench has counted no transaction:\n${output}`);
  if (failed !== null && failed[1] !== "0") throw new Error(`transactions of pgbench have failed:\n${output}`);
  return Number(count[1]);
}
