/** For each mutant of the Raft-only stack, a seed that kills it. A change of the agent does not affect those schedules. */
import { readFileSync, writeFileSync } from "node:fs";
import { mutants } from "./index.js";

interface Recorded {
  readonly seed: number;
  /** The violated invariant. */
  readonly code: string;
}

const file = new URL("../../../simulation/zoo/records.json", import.meta.url);

export const records: Record<string, Recorded> = JSON.parse(readFileSync(file, "utf8"));

export function saveKill(name: string, { seed, code }: Recorded): void {
  records[name] = { seed, code };
  const ordered = Object.fromEntries(mutants.map(({ name }) => [name, records[name]]));
  writeFileSync(file, `${JSON.stringify(ordered, null, 2)}\n`);
}
