/** The command line of `bench/hiccups.sh`. */
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { subset, wholeNumber } from "../lib/run.js";
import { disturbances, failures } from "./faults.js";
import { type SystemName, systems } from "./result.js";

export interface Options {
  readonly json: boolean;
  readonly keep: boolean;
  readonly serial: boolean;
  readonly bindir: string;
  readonly systems: readonly SystemName[];
  readonly only: readonly string[];
  readonly rounds: number;
}

const defaultSystems = "quorum,patroni";
const faults = [...disturbances, ...failures];

const usage = `hiccups.sh [--json] [OPTION...]
  --systems  any of ${systems.join(",")} (default ${defaultSystems}); the first two are pg_replica's modes
  --rounds   of each fault (default 2)
  --serial   measure one system at a time
  --keep     keep the logs of all rounds in build/hiccups, and not only of those that miss a target
  --only     any of these faults (default all):
${faults.map(({ name, title }) => `    ${name.padEnd(21)}${title}`).join("\n")}`;

/** @throws Error that names the option */
export function readOptions(args: readonly string[]): Options {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      json: flag,
      keep: flag,
      serial: flag,
      help: flag,
      bindir: text,
      systems: text,
      only: text,
      rounds: text,
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  const names = faults.map(({ name }) => name);
  return {
    json: values.json === true,
    keep: values.keep === true,
    serial: values.serial === true,
    bindir: findBindir(values.bindir),
    systems: [...new Set(subset("--systems", values.systems ?? defaultSystems, systems))],
    only: subset("--only", values.only, names),
    rounds: wholeNumber("--rounds", values.rounds ?? "2"),
  };
}
