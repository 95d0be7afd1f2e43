/** The files in the state directory that lead to a start outside recovery (docs/internals/protocol.md section 12). */
import { existsSync, mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { markDurably, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { bootId } from "../../storage/state-dir-lock.js";
import { readControlFile } from "../formats/control-file.js";
import { adoptionFile } from "../state-files.js";
import { isServerRunning, waitForShutdownCheckpoint } from "./postmaster.js";
import { unloggedFiles } from "./unlogged.js";

/** Read and removed by extension/primary_start.c. */
const ticketFile = "primary-start";
const ticketLifetimeSeconds = 60n;

/** Returns the end of the shutdown checkpoint, or null unless the server was a primary and has stopped cleanly. */
export async function cleanShutdownLsn(pgdata: string): Promise<Lsn | null> {
  return isServerRunning(pgdata) ? null : waitForShutdownCheckpoint(pgdata, 0).catch(() => null);
}

/** Lets the next start skip recovery, provided that it comes soon, in this boot, and finds this directory unchanged. */
export async function writeStartTicket(pgdata: string, stateDir: string): Promise<void> {
  const expiry = process.hrtime.bigint() / 1_000_000_000n + ticketLifetimeSeconds;
  const { ino } = statSync(pgdata, { bigint: true });
  const { checkpointLsn } = readControlFile(pgdata);
  replaceFileDurably(join(stateDir, ticketFile), `${expiry} ${checkpointLsn} ${ino} ${await bootId()}\n`);
}

export function discardStartTicket(stateDir: string): void {
  const path = join(stateDir, ticketFile);
  if (existsSync(path)) removeFileDurably(path);
}

/** Records that `init` has adopted an existing database, whose server may still be running. */
export function noteAdoption(stateDir: string): void {
  mkdirSync(stateDir, { recursive: true, mode: 0o700 });
  markDurably(join(stateDir, adoptionFile));
}

/**
 * Lets the first start of an adopted database skip recovery if that would empty unlogged tables. Otherwise a standby start
 * is preferable, because it gives the cluster a timeline of its own. Returns true if a ticket was written.
 */
export async function prepareAdoptedStart(pgdata: string, stateDir: string): Promise<boolean> {
  const path = join(stateDir, adoptionFile);
  if (!existsSync(path) || existsSync(join(stateDir, "meta"))) return false;
  const lsn = await cleanShutdownLsn(pgdata);
  if (lsn === null || (await unloggedFiles(pgdata, { mayBlock: true })).every(({ bytes }) => bytes === 0)) return false;
  replaceFileDurably(path, lsn);
  await writeStartTicket(pgdata, stateDir);
  return true;
}
