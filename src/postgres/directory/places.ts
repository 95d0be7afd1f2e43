/**
 * Where the next generation's data is staged, and where the data that it replaces waits for its deletion. Base backups and
 * rewinds leave out names that begin with pgsql_tmp, and copy only PostgreSQL's own names from other volumes.
 */
import { join } from "node:path";
import { stagingPlace } from "../volumes/mounts.js";
import { scratchPrefix } from "./strays.js";

/** Holds a complete data directory, with a plain pg_wal. */
export function stagingDirectory(pgdata: string): string {
  return join(stagingPlace(pgdata), "pgsql_tmp.staged");
}

export function retiredDirectory(pgdata: string): string {
  return join(stagingPlace(pgdata), "pgsql_tmp.retired");
}

/** Names the volumes of the replaced data, from the end of a swap until that data has been deleted. */
export function swapFile(pgdata: string): string {
  return join(stagingPlace(pgdata), "pgsql_tmp.swap");
}

/** The target of a staged tablespace link whose data cannot be in `directory` before the swap. */
export function stagedSpace(directory: string): string {
  return join(directory, `${scratchPrefix}staged`);
}

/** On a WAL or tablespace volume. */
export function retiredOn(volume: string): string {
  return join(volume, `${scratchPrefix}retired`);
}

/** Holds staged tablespaces whose volume is not known yet. */
export function looseSpaces(pgdata: string): string {
  return join(stagingPlace(pgdata), "pgsql_tmp.spaces");
}

/** A file in which one task leaves something for a later one. */
export function stagingNotes(pgdata: string): string {
  return join(pgdata, "pg_replica", "pgsql_tmp.notes");
}
