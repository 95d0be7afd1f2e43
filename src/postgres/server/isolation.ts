/**
 * The settings of every private server: one that pg_replica starts for work of its own, on a copy or on a stopped node.
 * Such a server has its original's subscriptions, libraries and commands, and must act on none of them.
 */

import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeTree } from "../../storage/deletion.js";

export type Settings = Readonly<Record<string, string>>;

/** The server reaches nothing outside, is reached only through a Unix socket, and changes no data by itself. */
export const isolation: Settings = {
  listen_addresses: "",
  ssl: "off",
  archive_mode: "off",
  archive_cleanup_command: "",
  recovery_end_command: "",
  max_logical_replication_workers: "0",
  autovacuum: "off",
  // No standby or consumer can connect, to confirm a commit or to advance its slot.
  synchronous_standby_names: "",
  max_slot_wal_keep_size: "-1",
};

/**
 * Stops the workers of preloaded libraries, such as job schedulers. PostgreSQL records this value in the WAL and in pg_control,
 * so it is left out where no such worker can start: in single-user mode, and without the user's libraries. A hot standby
 * refuses the value, but starts no worker that waits for the end of recovery.
 */
export const noWorkers: Settings = { max_worker_processes: "0" };

/** Stops the jobs of pg_cron 1.6 or later, in a server that needs its workers. pg_cron reads cron.max_running_jobs = 0 as 1. */
export const noJobs: Settings = { "cron.launch_active_jobs": "off" };

/** Earlier releases of pg_cron have no such setting, so their jobs are made inactive. The table's trigger would need the library. */
export const stopOldCronJobsSql = [
  "DO $$ BEGIN IF EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'pg_cron' AND extversion ~ '^1[.][1-5]([.-]|$)') THEN",
  "SET LOCAL session_replication_role = replica; UPDATE cron.job SET active = false WHERE active;",
  "END IF; END $$",
].join(" ");

/** For a node's own data, whose WAL a rewind or a rollback needs. */
export const allWalKept: Settings = { wal_keep_size: "1000000" };

/** The server's errors are parsed and reported. */
export const readableLog: Settings = {
  logging_collector: "off",
  log_destination: "stderr",
  log_min_messages: "warning",
  lc_messages: "C",
};

/** Returns the values for PostgreSQL's option -c. */
export function assignments(settings: Settings): string[] {
  return Object.entries(settings).map(([name, value]) => `${name}=${value}`);
}

/** A socket's path must be short. The directory's mode keeps others out, so a server can trust every connection. */
export async function withSocketDirectory<T>(use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-"));
  return use(directory).finally(() => removeTree(directory, "own"));
}
