/** Tells the agent which slots of an adopted standby are copies of the primary's. It leaves any other logical slot alone. */
import { existsSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { formatOrigins, originsFile, parseOrigins } from "../../control/retention/origins.js";
import { writeFileAtomically } from "../../storage/disk.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import type { StatePlace } from "./delete-state.js";
import { readSavedConfig } from "./patroni-config.js";

/** The copies that Patroni has made of its permanent logical slots, and those from an earlier membership. */
export function findSlotCopies({ pgdata, stateDir }: StatePlace): string[] {
  const permanent = Object.entries(readSavedConfig(pgdata)?.slots ?? {}).flatMap(([name, slot]) =>
    slot?.plugin ? name : [],
  );
  const carried = parseOrigins(readFileIfThere(join(stateDir, originsFile)) ?? "").keys();
  return [...permanent, ...carried].filter((name) => existsSync(join(pgdata, "pg_replslot", name)));
}

export async function noteSlotCopies(stateDir: string, names: readonly string[]): Promise<void> {
  if (names.length === 0) return;
  await mkdir(stateDir, { recursive: true, mode: 0o700 });
  await writeFileAtomically(
    join(stateDir, originsFile),
    formatOrigins(new Map(names.map((name) => [name, "copy"]))),
    0o600,
  );
}
