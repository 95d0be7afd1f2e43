/** What the last hunt of each mutant found: kept with the sources, where the tests begin and the documentation reads. */
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { World } from "../engine/world.js";
import type { Mutant } from "./mutant.js";

export interface Record {
  readonly name: string;
  /** A schedule that killed it. */
  readonly seed: number;
  readonly nodes: number;
  /** The invariants that it broke, the most frequent one first. */
  readonly killedBy: string;
  /** Schedules until it was killed, over all hunts. */
  readonly median: number;
  readonly max: number;
  readonly hunts: number;
}

const path = fileURLToPath(new URL("../../../simulation/zoo/records.json", import.meta.url));
const docsPath = fileURLToPath(new URL("../../../docs/contributing/simulator.md", import.meta.url));
const docsBegin = "<!-- zoo: written by `npm run zoo -- --docs` -->";
const docsEnd = "<!-- end of zoo -->";

interface File {
  /** `drawing()` when every record was last known to kill. */
  readonly drawn: string;
  readonly records: readonly Record[];
}

function readFile(): File {
  return JSON.parse(readFileSync(path, "utf8")) as File;
}

export function readRecords(): Map<string, Record> {
  return new Map(readFile().records.map((record) => [record.name, record]));
}

export function readDrawn(): string {
  return readFile().drawn;
}

/** In the order of the zoo; records of mutants that are no more are dropped. */
export function writeRecords(
  records: ReadonlyMap<string, Record>,
  mutants: readonly Mutant[],
  drawn: string = readDrawn(),
): void {
  const kept = mutants.flatMap(({ name }) => records.get(name) ?? []);
  writeFileSync(path, `${JSON.stringify({ drawn, records: kept } satisfies File, null, 2)}\n`);
}

/**
 * A digest of what schedules are made of: where it differs, every seed is another schedule than it was, and says nothing
 * about a mutant any more.
 */
export function drawing(): string {
  const hash = createHash("sha256");
  for (const stack of ["raft", "whole", "agent"] as const) {
    for (let seed = 1; seed <= 100; seed++) {
      const { knobs, layer } = new World({ seed, nodes: 3 + (seed % 3), stack });
      hash.update(JSON.stringify([knobs, layer.knobs]));
    }
  }
  return hash.digest("hex").slice(0, 16);
}

/** The table of docs/contributing/simulator.md. */
export function docsTable(records: ReadonlyMap<string, Record>, mutants: readonly Mutant[]): string {
  const rows = mutants.map(
    ({ name, rule }) => `| \`${name}\` | ${rule} | ${records.get(name)?.killedBy ?? "*not yet*"} |`,
  );
  return ["| Mutant | Rule | Detected by |", "|---|---|---|", ...rows].join("\n");
}

/** The documentation with the table put in between its markers. */
export function withTable(docs: string, table: string): string {
  const begin = docs.indexOf(docsBegin);
  const end = docs.indexOf(docsEnd);
  if (begin < 0 || end < begin)
    throw new Error(`docs/contributing/simulator.md lacks the lines "${docsBegin}" and "${docsEnd}"`);
  return `${docs.slice(0, begin + docsBegin.length)}\n${table}\n${docs.slice(end)}`;
}

export function readDocs(): string {
  return readFileSync(docsPath, "utf8");
}

export function writeDocs(records: ReadonlyMap<string, Record>, mutants: readonly Mutant[]): void {
  writeFileSync(docsPath, withTable(readDocs(), docsTable(records, mutants)));
}
