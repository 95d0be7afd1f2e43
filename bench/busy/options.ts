/** The command line of `bench/failover.sh --busy`. */
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { subset, wholeNumber } from "../lib/run.js";
import { type Route, type Row, routes, rows, type SystemName, systems } from "./result.js";

export interface BusyOptions {
  readonly json: boolean;
  readonly keep: boolean;
  readonly resume: boolean;
  readonly bindir: string;
  readonly route: Route;
  readonly scale: number;
  readonly clients: number;
  readonly warmUpSeconds: number;
  readonly walMb: number;
  readonly rounds: (system: SystemName, row: Row) => number;
}

const usage = `failover.sh --busy [--json] [OPTION...]
  --systems  any of ${systems.join(",")} (default all)
  --rows     any of ${rows.join(",")} (default all)
  --rounds   default 5. Later entries override earlier ones for a system, a row or both: 10,wal=3,patroni=5,bare:wal=0
  --route    how pg_replica's client finds the primary: ${routes.join(", ")} (default ${routes[0]})
  --scale    of pgbench (default 50)
  --clients  of pgbench (default 200)
  --warm-up  seconds of load before each fault (default 5)
  --wal-mb   WAL since the last checkpoint in the row "wal" (default 3072)
  --resume   reuse the rounds of the previous run, and measure only the missing ones
  --keep     keep the logs`;

/** @throws Error that names the option */
export function readOptions(args: readonly string[]): BusyOptions {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      busy: flag,
      json: flag,
      keep: flag,
      resume: flag,
      help: flag,
      bindir: text,
      systems: text,
      rows: text,
      rounds: text,
      route: text,
      scale: text,
      clients: text,
      "warm-up": text,
      "wal-mb": text,
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  const [chosenSystems, chosenRows] = [
    subset("--systems", values.systems, systems),
    subset("--rows", values.rows, rows),
  ];
  const counts = `5,${values.rounds ?? 5}`.split(",").map(readCount);
  const route = routes.find((one) => one === (values.route ?? routes[0]));
  if (route === undefined) throw new Error(`--route takes one of ${routes.join(", ")}, not "${values.route}"`);
  return {
    json: values.json === true,
    keep: values.keep === true,
    resume: values.resume === true,
    bindir: findBindir(values.bindir),
    route,
    scale: wholeNumber("--scale", values.scale ?? "50"),
    clients: wholeNumber("--clients", values.clients ?? "200"),
    warmUpSeconds: wholeNumber("--warm-up", values["warm-up"] ?? "5"),
    walMb: wholeNumber("--wal-mb", values["wal-mb"] ?? "3072"),
    rounds: (system, row) => {
      if (!chosenSystems.includes(system) || !chosenRows.includes(row)) return 0;
      return counts.findLast(({ only }) => only.every((name) => name === system || name === row))?.count ?? 0;
    },
  };
}

function readCount(entry: string): { readonly only: readonly string[]; readonly count: number } {
  const [, names, count] = /^(?:(.+)=)?(\d+)$/.exec(entry) ?? [];
  if (count === undefined) throw new Error(`--rounds takes entries such as 10, wal=3 or bare:wal=0, not "${entry}"`);
  const only = names === undefined ? [] : subset("--rounds", names.replace(":", ","), [...systems, ...rows]);
  return { only, count: Number(count) };
}
