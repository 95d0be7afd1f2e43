/** The options of `bench/lifecycle.sh`, and what each of its parts reports. */
import { parseArgs } from "node:util";
import { wholeNumber } from "../lib/run.js";
import type { Shape } from "../lib/small-tables.js";

export interface Pair {
  readonly from: number;
  readonly to: number;
}

export interface LifecycleOptions {
  readonly json: boolean;
  /** Null for all parts. */
  readonly only: readonly string[] | null;
  readonly sizesMb: readonly number[];
  readonly pairs: readonly Pair[];
  /** The small tables that each cluster has besides pgbench's. */
  readonly shape: Shape;
  /** Also kill nodes at each step, on a small database. */
  readonly kills: boolean;
  readonly keep: boolean;
}

/** One run. */
export interface Measured {
  readonly clientErrors: number;
  readonly lost: number;
  /** True if it met its targets. */
  readonly held: boolean;
}

export function readOptions(): LifecycleOptions {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      only: { type: "string" },
      sizes: { type: "string", default: "1000,10000" },
      pairs: { type: "string", default: "13:15,15:18,17:18" },
      tables: { type: "string" },
      databases: { type: "string", default: "1" },
      kills: { type: "boolean", default: false },
      keep: { type: "boolean", default: false },
    },
  });
  const pairs = values.pairs.split(",").map((pair) => {
    const [from = 0, to = 0] = pair.split(":").map((major) => wholeNumber("--pairs", major));
    if (from < to) return { from, to };
    throw new Error(`--pairs takes versions such as 15:18, not "${pair}"`);
  });
  const sizesMb = values.sizes.split(",").map((size) => wholeNumber("--sizes", size));
  const shape =
    values.tables === undefined
      ? { tables: 0, databases: 0 }
      : { tables: wholeNumber("--tables", values.tables), databases: wholeNumber("--databases", values.databases) };
  return { ...values, only: values.only?.split(",") ?? null, sizesMb, pairs, shape };
}
