/** The command line of `bench/failover.sh --sick`. */
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { subset, wholeNumber } from "../lib/run.js";
import { type Row, rowNames, rows, type SystemName, systems } from "./result.js";

export interface Options {
  readonly json: boolean;
  readonly keep: boolean;
  readonly resume: boolean;
  readonly bindir: string;
  readonly patroniTemplate: string;
  readonly systems: readonly SystemName[];
  readonly rows: readonly Row[];
  readonly rounds: number;
  readonly clusters: number;
}

const defaultSystems = "quorum,patroni-quorum";

const usage = `failover.sh --sick [--json] [OPTION...]
  --systems   any of ${systems.join(",")} (default ${defaultSystems}); the first two are pg_replica's modes
  --rounds    of each row (default 1)
  --clusters  of each system, which share its rows and run at the same time (default 1)
  --resume    reuse the rounds of earlier runs, whichever systems and rows those had, and measure only the missing ones
  --keep      keep the logs of all rounds in build/sick, and not only of those that miss a target
  --patroni-template FILE  Patroni's haproxy.cfg (default on Debian: that of its package)
  --rows      any of these (default all):
${rows.map((row) => `    ${row.padEnd(16)}${rowNames[row]}`).join("\n")}`;

/** @throws Error that names the option */
export function readOptions(args: readonly string[]): Options {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      sick: flag,
      json: flag,
      keep: flag,
      resume: flag,
      help: flag,
      bindir: text,
      "patroni-template": text,
      systems: text,
      rows: text,
      rounds: text,
      clusters: text,
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  return {
    json: values.json === true,
    keep: values.keep === true,
    resume: values.resume === true,
    bindir: findBindir(values.bindir),
    patroniTemplate: values["patroni-template"] ?? "/usr/share/doc/patroni/examples/haproxy.cfg",
    systems: [...new Set(subset("--systems", values.systems ?? defaultSystems, systems))],
    rows: [...new Set(subset("--rows", values.rows, rows))],
    rounds: wholeNumber("--rounds", values.rounds ?? "1"),
    clusters: wholeNumber("--clusters", values.clusters ?? "1"),
  };
}
