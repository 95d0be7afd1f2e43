/** The command line of `bench/failover.sh`. */
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { type Conditions, causes } from "./result.js";
import type { Programs } from "./run.js";

export interface FailoverOptions extends Conditions, Programs {
  readonly json: boolean;
}

const usage = `failover.sh [--json] [--rounds N] [--cause ${causes.join("|")}|all] [--nodes N] [--failover-timeout-ms N]
  --json     one JSON object as the last line
  --rounds   measured rounds of each kind (default 5)
  --cause    only these, separated by commas, with their bare limits (default all)
  --nodes    of the cluster, 3 to 9 (default 3)
  --failover-timeout-ms  pg_replica.failover_timeout_ms, from 500 (default 2000)
  --bundle   measure this pg_replica.mjs instead of the installed one
  --async    with pg_replica.synchronous = async, instead of quorum
  --busy     under load, beside bare PostgreSQL and Patroni; see --busy --help
  --keep     leave the servers' folder (with their logs) where it is`;

/** @throws Error that names the option */
export function readOptions(args: readonly string[]): FailoverOptions {
  const { values } = parseArgs({
    args: [...args],
    options: {
      json: { type: "boolean", default: false },
      rounds: { type: "string", default: "5" },
      cause: { type: "string" },
      nodes: { type: "string" },
      "failover-timeout-ms": { type: "string" },
      bindir: { type: "string" },
      bundle: { type: "string" },
      keep: { type: "boolean", default: false },
      async: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  const { json, keep, nodes, "failover-timeout-ms": timeout } = values;
  return {
    json,
    keep,
    quorum: !values.async,
    rounds: numberIn("--rounds", values.rounds, 1, 1000),
    causes: readCauses(values.cause ?? "all"),
    nodes: numberIn("--nodes", nodes ?? "3", 3, 9),
    failoverTimeoutMs: numberIn("--failover-timeout-ms", timeout ?? "2000", 500, 600_000),
    bindir: findBindir(values.bindir),
    bundle: values.bundle ?? null,
  };
}

function readCauses(text: string): Conditions["causes"] {
  const asked = text.split(",");
  const unknown = asked.find((name) => name !== "all" && !causes.some((cause) => cause === name));
  if (unknown !== undefined) throw new Error(`--cause takes ${causes.join(", ")} or all, not "${unknown}"`);
  return causes.filter((cause) => asked.includes("all") || asked.includes(cause));
}

function numberIn(option: string, text: string, least: number, most: number): number {
  const value = Number(text);
  if (!Number.isInteger(value) || value < least || value > most)
    throw new Error(`${option} takes a number from ${least} to ${most}, not "${text}"`);
  return value;
}
