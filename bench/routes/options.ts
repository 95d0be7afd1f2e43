/** The command line of `bench/routes.sh`. */
import { parseArgs } from "node:util";
import { findBindir } from "../../src/cli/node/bindir.js";
import { subset, wholeNumber } from "../lib/run.js";
import { type Event, events, type Route, routes } from "./result.js";

export interface Options {
  readonly json: boolean;
  readonly keep: boolean;
  readonly cost: boolean;
  readonly bindir: string;
  readonly routes: readonly Route[];
  readonly events: readonly Event[];
  readonly rounds: number;
  readonly pairs: number;
  readonly patroniTemplate: string;
}

const usage = `routes.sh [--json] [OPTION...]
  --routes            any of ${routes.join(",")} (default all)
  --events            any of ${events.join(",")} (default all); the first two lose that node's machine
  --rounds            of each event (default 3)
  --pairs             of throughput runs on each route (default 5)
  --cost              measure no events, but also the time that a route adds to a query
  --keep              keep the logs of all rounds in build/routes, and not only of those that miss a target
  --patroni-template  the haproxy.cfg that comes with Patroni`;

/** @throws Error that names the option */
export function readOptions(args: readonly string[]): Options {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      json: flag,
      keep: flag,
      cost: flag,
      help: flag,
      bindir: text,
      routes: text,
      events: text,
      rounds: text,
      pairs: text,
      "patroni-template": text,
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  return {
    json: values.json === true,
    keep: values.keep === true,
    cost: values.cost === true,
    bindir: findBindir(values.bindir),
    routes: [...new Set(subset("--routes", values.routes, routes))],
    events: values.cost ? [] : subset("--events", values.events, events),
    rounds: wholeNumber("--rounds", values.rounds ?? "3"),
    pairs: wholeNumber("--pairs", values.pairs ?? "5"),
    patroniTemplate: values["patroni-template"] ?? "/usr/share/doc/patroni/examples/haproxy.cfg",
  };
}
