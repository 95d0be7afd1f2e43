/** The schedule that last killed each mutant. */
import { readFileSync, writeFileSync } from "node:fs";
import type { Kill } from "./hunt.js";
import { mutants } from "./index.js";

const file = new URL("../../../simulation/zoo/records.json", import.meta.url);

export const records: Record<string, Kill> = JSON.parse(readFileSync(file, "utf8"));

/** Keeps the length of the longest search, so that one lucky seed does not make a mutant look easy to kill. */
export function saveKill(name: string, kill: Kill): void {
  records[name] = { ...kill, schedules: Math.max(kill.schedules, records[name]?.schedules ?? 0) };
  const ordered = Object.fromEntries(mutants.map(({ name }) => [name, records[name]]));
  writeFileSync(file, `${JSON.stringify(ordered, null, 2)}\n`);
}
