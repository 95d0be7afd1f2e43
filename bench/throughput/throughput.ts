/** Options and reporting shared by the throughput benchmarks. */
import { loadavg } from "node:os";
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { type Machine, machine } from "../lib/machine.js";
import { note, wholeNumber } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { evaluate, type Pair } from "./overhead-result.js";
import { showRatios } from "./overhead-show.js";

const numbers = ["pairs", "seconds", "clients", "scale"] as const;
type Numbers = Readonly<Record<(typeof numbers)[number], number>>;

export interface ThroughputOptions extends Numbers {
  readonly json: boolean;
  /** Run stock PostgreSQL on both sides, to measure the benchmark's own error. */
  readonly control: boolean;
  readonly fsync: "on" | "off";
  readonly bindir: string;
}

/** The fields of a result, other than those of each workload. */
export interface ThroughputConditions extends Numbers {
  readonly fsync: string;
  readonly floor: number;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export function readThroughputOptions(usage: string, defaults: Numbers & { readonly fsync?: "on" }): ThroughputOptions {
  const number = (name: keyof Numbers) => ({ type: "string", default: String(defaults[name]) }) as const;
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      control: { type: "boolean", default: false },
      pairs: number("pairs"),
      seconds: number("seconds"),
      clients: number("clients"),
      scale: number("scale"),
      fsync: { type: "string", default: defaults.fsync ?? "off" },
      bindir: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  const { json, control, fsync } = values;
  if (fsync !== "on" && fsync !== "off") throw new Error(`--fsync takes on or off, not "${fsync}"`);
  return {
    json,
    control,
    fsync,
    pairs: wholeNumber("--pairs", values.pairs),
    seconds: wholeNumber("--seconds", values.seconds),
    clients: wholeNumber("--clients", values.clients),
    scale: wholeNumber("--scale", values.scale),
    bindir: findBindir(values.bindir),
  };
}

/**
 * Each pair needs freshly started servers. A server's memory layout affects its speed until it restarts, and would
 * otherwise look like a significant difference.
 */
export async function collectPairs<Kind extends string>(
  count: number,
  measure: (managedFirst: boolean) => Promise<ReadonlyMap<Kind, Pair>>,
): Promise<ReadonlyMap<Kind, readonly Pair[]>> {
  const pairs = new Map<Kind, Pair[]>();
  for (let number = 1; number <= count; number++) {
    for (const [kind, pair] of await measure(number % 2 === 0)) pairs.set(kind, [...(pairs.get(kind) ?? []), pair]);
    const soFar = [...pairs].map(([kind, list]) => `${kind} ${evaluate(list, 0).medianRatio}`);
    note(`after ${number} of ${count} pairs: ${soFar.join(", ")}`);
  }
  return pairs;
}

/** @returns the exit code: 0 when every median is shown to be at least `floor` */
export async function compareThroughput<Kind extends string>(
  { json, bindir, ...told }: ThroughputOptions,
  names: Readonly<Record<Kind, string>>,
  floor: number,
  measure: () => Promise<ReadonlyMap<Kind, readonly Pair[]>>,
): Promise<number> {
  const loadBefore = loadavg().map((one) => round(one, 2));
  const results = new Map([...(await measure())].map(([kind, list]) => [kind, evaluate(list, floor)]));
  showRatios(results, names, floor);
  const measured = Object.fromEntries(results);
  if (json) console.log(JSON.stringify({ ...told, floor, ...measured, machine: machine(bindir), loadBefore }));
  return [...results.values()].every(({ held }) => held) ? 0 : 1;
}
