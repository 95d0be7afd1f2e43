/**
 * Whether the server came up after the last `prepare`. One that refuses its configuration, can not have its port or finds damaged
 * files ends before it touches pg_control, and leaves no agent that would vote.
 */
import { existsSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readFileIfThere } from "../../storage/durable-file.js";
import { isServerRunning } from "../server/postmaster.js";

const noteFile = "last-start";

/** To be called right before the server is started. One that runs already is not, whoever runs `prepare` on it. */
export function noteStart(pgdata: string, stateDir: string): void {
  if (existsSync(stateDir) && !isServerRunning(pgdata))
    writeFileSync(join(stateDir, noteFile), `${stamp(pgdata)} ${failedStarts(pgdata, stateDir) + 1}`, { mode: 0o600 });
}

/** How long ago, by the wall clock, which may have been set back since; null: it came up. */
export function failedStartAgoMs(pgdata: string, stateDir: string): number | null {
  if (failedStarts(pgdata, stateDir) === 0) return null;
  return Math.max(0, Date.now() - statSync(join(stateDir, noteFile)).mtimeMs);
}

/** The number of starts in a row that have failed. */
export function failedStarts(pgdata: string, stateDir: string): number {
  const [noted, starts] = readFileIfThere(join(stateDir, noteFile))?.split(" ") ?? [];
  return noted === stamp(pgdata) && !isServerRunning(pgdata) ? Number(starts) || 0 : 0;
}

function stamp(pgdata: string): string {
  return String(statSync(join(pgdata, "global", "pg_control"), { bigint: true, throwIfNoEntry: false })?.mtimeNs);
}
