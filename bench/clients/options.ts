/** The options of bench/clients.sh. */
import { parseArgs } from "node:util";
import { subset, wholeNumber } from "../lib/run.js";

export const leaseMs = 3000;
export type Options = ReturnType<typeof parseOptions>;

export function parseOptions(args: string[]) {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args,
    options: {
      bindir: text,
      parts: text,
      managers: text,
      switchovers: text,
      rounds: text,
      failovers: text,
      scale: text,
      clients: text,
      json: flag,
      keep: flag,
    },
  });
  return {
    bindir: values.bindir ?? "",
    json: values.json === true,
    keep: values.keep === true,
    parts: subset("--parts", values.parts, ["pgbench", "busy", "streams"]),
    managers: subset("--managers", values.managers, ["pg_replica", "patroni", "bare"]),
    switchovers: wholeNumber("--switchovers", values.switchovers ?? "20"),
    rounds: wholeNumber("--rounds", values.rounds ?? "3"),
    failovers: wholeNumber("--failovers", values.failovers ?? "10"),
    scale: wholeNumber("--scale", values.scale ?? "50"),
    clients: wholeNumber("--clients", values.clients ?? "200"),
  };
}
