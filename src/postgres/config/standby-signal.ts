/**
 * A member's server that starts without pg_replica, since somebody has set other libraries: without its fence and agent the last
 * primary would go on beside its successor. As a standby that follows nobody it can be read, and mended.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { markDurably, markMeanwhile } from "../../storage/durable-file.js";
import { clearPrimaryConninfo, namesLibrary } from "./settings.js";

/**
 * Has PostgreSQL start as a standby, whoever starts it and with whatever libraries. It heeds the file in a start only and removes
 * it in a promotion, so that a primary has to get it again.
 */
export function askForStandby(pgdata: string): void {
  const path = signalPath(pgdata);
  if (!existsSync(path)) markDurably(path);
}

/** The same after a promotion, whose marker goes to the disk meanwhile. Nobody may write there before this has resolved. */
export function askForStandbyMeanwhile(pgdata: string): Promise<void> {
  return markMeanwhile(signalPath(pgdata));
}

function signalPath(pgdata: string): string {
  return join(pgdata, "standby.signal");
}

/**
 * Before a start. `libraries`: shared_preload_libraries as `postgres -C` shows it. @returns whether the server starts as a plain
 * standby
 */
export function keepOutWithoutLibrary(pgdata: string, stateDir: string, libraries: string): boolean {
  // Whoever switches it off by the environment is taking it away on purpose.
  if (namesLibrary(libraries) || process.env.PG_REPLICA_DISABLE === "1" || !existsSync(join(stateDir, "meta"))) {
    return false;
  }
  askForStandby(pgdata);
  clearPrimaryConninfo(pgdata);
  return true;
}
